# The application in the image SHOP, with the agent inside.
ARG AGENT SHOP
FROM ${AGENT} AS agent

# A container that has no shell.
FROM scratch AS bare
COPY --from=agent /opt/gossip /opt/gossip
CMD ["/opt/gossip/runtime/gossip-runtime", "-c", "import signal; signal.pause()"]

FROM ${SHOP} AS inside
COPY --from=agent /opt/gossip /opt/gossip
ENTRYPOINT ["/opt/gossip/bin/gossip", "run", "--"]
CMD ["python3", "app.py"]
