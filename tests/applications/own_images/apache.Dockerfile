# As the official image: a master that runs as root, a start script as CMD, and SIGWINCH for a graceful stop.
FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends apache2-bin && rm -rf /var/lib/apt/lists/* \
 && printf '#!/bin/sh\nexec apache2 -f /srv/httpd.conf -DFOREGROUND\n' >/usr/local/bin/httpd-foreground \
 && chmod +x /usr/local/bin/httpd-foreground
COPY httpd.conf handler.lua /srv/
STOPSIGNAL SIGWINCH
CMD ["httpd-foreground"]
