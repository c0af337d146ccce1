"""Starts, finds, monitors and stops the HAProxy processes."""
