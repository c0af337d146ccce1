# The application behind both load balancers. It has no agent: both find it by its labels.
FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends gunicorn && rm -rf /var/lib/apt/lists/*
COPY app.py healthcheck /srv/
CMD ["gunicorn", "--chdir", "/srv", "--bind", ":8000", "--threads", "32", "app"]
