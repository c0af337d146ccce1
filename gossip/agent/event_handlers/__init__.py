"""Event handlers: parsing their specifications, and running their scripts."""
