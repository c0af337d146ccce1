"""The files that a running agent keeps: snapshot, tags and keys."""
