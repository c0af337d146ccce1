# Three images, one per target; build them from the root of the repository:
#   docker build -f images/Dockerfile --target web -t gossip-web .     (or haproxy, or agent)
# BuildKit is not required. There are few steps, because without BuildKit each one takes seconds.
ARG BASE=debian:bookworm-slim
ARG PYTHON_BASE=python:3.11-slim-bookworm

# /opt/gossip contains the libraries, programs and s6 service directories. It works in any image that has the
# same Python version on its PATH. The programs name that version, because an application may install another
# python3.
# /opt/gossip-haproxy is the same tree with HAProxy's service directories. The trees are merged here because
# some storage drivers lose a COPY over an existing file with the same size and modification time.
FROM ${PYTHON_BASE} AS gossip
COPY images/requirements.lock /tmp/
RUN pip install --no-cache-dir --disable-pip-version-check --no-compile --only-binary :all: --require-hashes \
      --target /opt/gossip/lib -r /tmp/requirements.lock \
 && rm -rf /opt/gossip/lib/bin /opt/gossip/lib/*/_tests
COPY . /tmp/source
RUN cd /tmp/source \
 && python3 -c 'import runpy; print(runpy.run_path("gossip/version.py")["build"](), end="")' > /tmp/version.txt \
 && mv /tmp/version.txt gossip/ \
 && mv gossip lb /opt/gossip/lib/ && mv images/gossip/* /opt/gossip/ \
 && sed -i "1s/python3$/$(python3 -c 'import sys; print("python%d.%d" % sys.version_info[:2])')/" /opt/gossip/bin/* \
 && python3 -X no_debug_ranges deploy/package/bytecode.py /opt/gossip/lib \
 && cp -a /opt/gossip /opt/gossip-haproxy && cp -R --remove-destination images/haproxy/s6 /opt/gossip-haproxy/

# The official Python images have no bytecode for the standard library, so every agent would compile it at
# startup. The imports below compile it once.

# An example of a web server with the agent in its image.
FROM ${PYTHON_BASE} AS web
RUN apt-get update && apt-get install -y --no-install-recommends s6 \
 && rm -rf /var/lib/apt/lists/* && chmod 1777 /run
COPY --from=gossip /opt/gossip /opt/gossip
RUN python3 -c 'import sys; sys.path[0] = "/opt/gossip/lib"; import gossip.agent.service, gossip.cli.commands'
COPY images/web /srv/app
ENV PATH=/opt/gossip/bin:$PATH PYTHONDONTWRITEBYTECODE=1 PORT=8000 \
    GOSSIP_TAGS=role=backend,port=8000 GOSSIP_RETRY_JOIN=gossip GOSSIP_RETRY_INTERVAL=1s
USER 1000:1000
# One check watches a healthy container for five minutes. gossip/bin/healthcheck explains these times.
HEALTHCHECK --interval=2s --timeout=310s --start-period=10s --retries=3 CMD ["healthcheck", "--watch"]
ENTRYPOINT ["init"]
CMD ["python3", "/srv/app/app.py"]

# HAProxy with gossip-lb.
FROM ${BASE} AS haproxy
RUN apt-get update && apt-get install -y --no-install-recommends haproxy python3 s6 \
 && rm -rf /var/lib/apt/lists/* && chmod 1777 /run && install -d -o 1000 -g 1000 /run/haproxy
COPY --from=gossip /opt/gossip-haproxy /opt/gossip
ENV PATH=/opt/gossip/bin:$PATH PYTHONDONTWRITEBYTECODE=1 \
    GOSSIP_LB_CONFIG_PATH=/run/haproxy/haproxy.cfg GOSSIP_LB_LISTEN=:8080 GOSSIP_LB_MIN_RELOAD_INTERVAL=1s \
    GOSSIP_RETRY_JOIN=gossip GOSSIP_RETRY_INTERVAL=1s
USER 1000:1000
HEALTHCHECK --interval=2s --timeout=310s --start-period=10s --retries=3 CMD ["healthcheck", "--watch"]
ENTRYPOINT ["init"]
CMD ["haproxy", "-W", "-db", "-S", "/run/haproxy/master.sock,mode,600", "-f", "/run/haproxy/haproxy.cfg"]

# The agent alone: for use as a sidecar, and the source of /opt/gossip for other images.
FROM ${PYTHON_BASE} AS agent
COPY --from=gossip /opt/gossip /opt/gossip
RUN python3 -c 'import sys; sys.path[0] = "/opt/gossip/lib"; import gossip.agent.service, gossip.cli.commands'
ENV PATH=/opt/gossip/bin:$PATH PYTHONDONTWRITEBYTECODE=1 GOSSIP_SETTINGS_DIR=/etc/gossip
USER 1000:1000
ENTRYPOINT ["gossip", "agent"]
