# A bare host for the reference site. Its network has no route to Debian's archive, so the Debian packages that
# the manual installs are already present. The hosts reach each other with ssh, as the manual assumes.
ARG BASE
FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends \
    certbot curl gunicorn keepalived openssh-client openssh-server pebble python3-django python3-websockets \
    redis-server uvicorn \
 && rm -rf /var/lib/apt/lists/* && systemctl mask certbot.timer && systemctl disable redis-server \
 && ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519 && cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys \
 && echo StrictHostKeyChecking accept-new >/root/.ssh/config
