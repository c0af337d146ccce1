"""Answers members that ask whether their servers are drained, or back in rotation."""
