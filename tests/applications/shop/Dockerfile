# An application that knows nothing about gossip. Its user is not the user 1000 of our images.
FROM python:3.11-slim-bookworm
COPY app.py /
ARG FAULT=
ENV FAULT=$FAULT
USER 4321
CMD ["python3", "app.py"]
