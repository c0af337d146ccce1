# A Debian host with systemd; and the same with our programs where the units in deploy/systemd look for them.
ARG BASE=debian:bookworm-slim
ARG AGENT
FROM ${BASE} AS bare
RUN echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/fast \
 && apt-get update && apt-get install -y --no-install-recommends dbus haproxy nginx-light systemd systemd-sysv \
 && rm -rf /var/lib/apt/lists/* && systemctl disable haproxy nginx \
 && systemctl mask getty.target console-getty systemd-logind systemd-modules-load systemd-sysctl systemd-udevd
STOPSIGNAL SIGRTMIN+3
# systemd writes to its own control group, and hands over credentials through mounts.
CMD ["sh", "-c", "mount -o remount,bind,rw /sys/fs/cgroup/systemd 2>/dev/null || mount -o remount,bind,rw /sys/fs/cgroup; \
     mount --make-rshared / && exec /sbin/init"]

# What Ansible needs on a host.
FROM bare AS managed
RUN apt-get update && apt-get install -y --no-install-recommends python3 && rm -rf /var/lib/apt/lists/*

FROM ${AGENT} AS agent
FROM managed
COPY --from=agent /opt/gossip /opt/gossip
COPY *.service /etc/systemd/system/
RUN ln -s /opt/gossip/bin/gossip /opt/gossip/bin/gossip-lb /usr/bin/
