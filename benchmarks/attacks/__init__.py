"""Time-limited floods against a local agent: what they cost the agent, and whether its peers notice."""
