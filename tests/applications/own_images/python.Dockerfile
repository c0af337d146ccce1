# Another Python and a newer glibc than those in /opt/gossip. The preloaded library needs that glibc.
FROM debian:trixie-slim
RUN apt-get update && apt-get install -y --no-install-recommends gunicorn libjemalloc2 && rm -rf /var/lib/apt/lists/*
COPY wsgi.py /srv/
ENV LD_PRELOAD=libjemalloc.so.2 PYTHONHOME=/usr PYTHONPATH=/srv LANG=C.UTF-8
CMD ["gunicorn", "--bind", ":8000", "--workers", "4", "wsgi"]
