"""The agent's settings: their declarations, the sources they are read from, and checks of their values."""
