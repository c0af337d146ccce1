"""Declare the settings of both programs once, and read them from files, variables and flags."""
