"""The one path from settings to a `Site`: `mode`, then `load`, then `verify`. `model` has the result."""
