"""Takes the README's site through its life, beside the site of the last release."""
