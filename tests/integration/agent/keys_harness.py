"""Changes the keys of a running agent's cluster."""

OLD, NEW = "AAECAwQFBgcICQoLDA0ODw==", "MTIzNDU2Nzg5MDEyMzQ1Ng=="


def change(agent):
    """Install and use the new key; return what the last command printed."""
    assert agent.run("keys", "-install", NEW).returncode == 0
    done = agent.run("keys", "-use", NEW)
    assert done.returncode == 0
    return done.stdout
