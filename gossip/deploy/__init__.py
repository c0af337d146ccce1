"""The commands that take a host out of rotation and back: deploy, drain, undrain, cancel. No I/O."""
