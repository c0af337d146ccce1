"""Changes the keys of a running agent's cluster."""

OLD, NEW = "AAECAwQFBgcICQoLDA0ODw==", "MTIzNDU2Nzg5MDEyMzQ1Ng=="


def change(agent):
    """Install and use the new key."""
    assert agent.run("keys", "-install", NEW).returncode == 0
    assert agent.run("keys", "-use", NEW).returncode == 0
