"""The drain protocol between application hosts and load balancers. No module here does I/O."""
