"""The cookies that name a server: `sticky` keeps a whole session there, and `page` only a page's files."""
