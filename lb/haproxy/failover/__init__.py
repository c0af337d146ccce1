"""Makes HAProxy retry requests on another server when they are stuck on a hung host."""
