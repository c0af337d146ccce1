# Three images, one per target; build them from the root of the repository:
#   docker build -f images/Dockerfile --target web -t gossip-web .     (or haproxy, or agent)
# BuildKit is not required. There are few steps, because without BuildKit each one takes seconds.
#
# /opt/gossip comes from Debian 12, and the HAProxy image from Debian 13. BASE replaces both.
ARG BASE
ARG PYTHON_BASE=python:3.11-slim-bookworm

FROM ${BASE:-debian:bookworm-slim} AS tools
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates gcc libc6-dev patchelf python3 python3-pip

# /opt/gossip needs nothing from the image that contains it. It comes from two stages, so that a change of
# gossip's sources rebuilds only the second, small one. Bytecode omits column positions, which cost memory.
FROM tools AS runtime
COPY images/runtime images/requirements.lock deploy/package/bytecode.py deploy/package/pruning.py /tmp/build/
RUN python3 -X no_debug_ranges /tmp/build/build.py

# The final images copy every file through this stage, which replaces the modes of the checkout's umask.
FROM tools AS sources
COPY . /tmp/source
RUN cd /tmp/source \
 && python3 -B -c 'import runpy; print(runpy.run_path("gossip/version.py")["build"](), end="")' > /tmp/version.txt \
 && mv /tmp/version.txt gossip/ && mv LICENSE gossip/ \
 && mkdir -p /opt/gossip/lib && mv gossip lb /opt/gossip/lib/ \
 && python3 -X no_debug_ranges deploy/package/bytecode.py --unchecked /opt/gossip/lib \
 && chmod -R u=rwX,go=rX /opt/gossip images

# The agent alone: for use as a sidecar, and the source of /opt/gossip for other images. The base image's
# shell and Python are for event handlers.
FROM ${PYTHON_BASE} AS agent
COPY --from=runtime /opt/gossip /opt/gossip
COPY --from=sources /opt/gossip /opt/gossip
ENV PATH=/opt/gossip/bin:$PATH PYTHONDONTWRITEBYTECODE=1 GOSSIP_SETTINGS_DIR=/etc/gossip
USER 1000:1000
ENTRYPOINT ["gossip", "agent"]

# An example of a web server with the agent in its image.
FROM ${PYTHON_BASE} AS web
# The official Python images have no bytecode, so the application would compile these modules at every start.
RUN python3 -c 'import http.server, json' && chmod 1777 /run
COPY --from=runtime /opt/gossip /opt/gossip
COPY --from=sources /opt/gossip /opt/gossip
COPY --from=sources /tmp/source/images/web /srv/app
ENV PATH=/opt/gossip/bin:$PATH PYTHONDONTWRITEBYTECODE=1 PORT=8000 \
    GOSSIP_TAGS=role=backend,port=8000 GOSSIP_RETRY_JOIN=gossip GOSSIP_RETRY_INTERVAL=1s
USER 1000:1000
# One check watches a healthy container for five minutes. README.md explains these times.
HEALTHCHECK --interval=2s --timeout=310s --start-period=60s --retries=3 CMD ["healthcheck", "--watch"]
ENTRYPOINT ["gossip", "run", "--"]
CMD ["python3", "/srv/app/app.py"]

FROM ${BASE:-debian:trixie-slim} AS haproxy-packages
RUN apt-get update && apt-get install -y --no-install-recommends haproxy python3 s6 \
 && rm -rf /var/lib/apt/lists/* && chmod 1777 /run && install -d -o 1000 -g 1000 /run/haproxy

# Compiled libraries and bytecode fit only one version of Python, so the HAProxy image needs its own.
FROM haproxy-packages AS haproxy-libraries
RUN apt-get update && apt-get install -y --no-install-recommends binutils ca-certificates python3-pip
COPY images/runtime images/requirements.lock deploy/package/bytecode.py deploy/package/pruning.py /tmp/build/
RUN python3 -X no_debug_ranges /tmp/build/build.py --only-libraries

FROM haproxy-libraries AS haproxy-sources
RUN rm -r /opt/gossip
COPY --from=sources /opt/gossip /opt/gossip
RUN find /opt/gossip -name '*.pyc' -delete && python3 -X no_debug_ranges /tmp/build/bytecode.py --unchecked /opt/gossip/lib

# HAProxy with gossip-lb, under s6. Both use Debian's libraries, so gossip-lb runs on Debian's Python.
FROM haproxy-packages AS haproxy
COPY --from=haproxy-libraries /opt/gossip /opt/gossip
COPY --from=sources /tmp/source/images/haproxy /opt/gossip
COPY --from=haproxy-sources /opt/gossip /opt/gossip
ENV PATH=/opt/gossip/bin:$PATH PYTHONDONTWRITEBYTECODE=1 TMPDIR=/run \
    GOSSIP_LB_CONFIG_PATH=/run/haproxy/haproxy.cfg GOSSIP_LB_LISTEN=:8080 GOSSIP_LB_MIN_RELOAD_INTERVAL=1s \
    GOSSIP_RETRY_JOIN=gossip GOSSIP_RETRY_INTERVAL=1s
USER 1000:1000
HEALTHCHECK --interval=2s --timeout=310s --start-period=60s --retries=3 CMD ["healthcheck", "--watch"]
ENTRYPOINT ["init"]
CMD ["haproxy", "-W", "-db", "-S", "/run/haproxy/master.sock,mode,600", "-f", "/run/haproxy/haproxy.cfg"]
