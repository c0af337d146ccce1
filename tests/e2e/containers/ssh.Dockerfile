# A host of host.Dockerfile on which root can log in to all other hosts of this image, with ssh and pssh.
ARG HOST
FROM ${HOST}
RUN apt-get update && apt-get install -y --no-install-recommends openssh-server pssh && rm -rf /var/lib/apt/lists/*
RUN mkdir -p /root/.ssh && cd /root/.ssh && ssh-keygen -q -t ed25519 -N "" -f id_ed25519 \
 && cp id_ed25519.pub authorized_keys && printf 'StrictHostKeyChecking accept-new\nLogLevel ERROR\n' >config
