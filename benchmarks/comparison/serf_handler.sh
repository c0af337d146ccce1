#!/bin/sh
# Serf's handler for member events: renders haproxy.cfg, validates it, swaps it in, and reloads HAProxy.
# The checks and retries are those of gossip-lb's template. A reload hands over the listening sockets.
# Usage: serf_handler.sh DIRECTORY RPC_ADDRESS LISTEN_ADDRESS SERVER_PORT
set -eu
cd "$1"
members=$(serf members -rpc-addr="$2" -status=alive -tag "svc.web=$4")

cat > haproxy.new <<EOF
global
    stats socket $1/admin.sock level admin expose-fd listeners
defaults
    mode http
    timeout connect 1s
    timeout client 30s
    timeout server 30s
    option idle-close-on-response
    retries 3
    option redispatch 1
    retry-on conn-failure empty-response
    default-server inter 2s fastinter 50ms downinter 500ms fall 5 rise 1 observe layer4 error-limit 1 on-error fastinter
frontend http
    bind $3
    default_backend web
backend web
    balance roundrobin
    http-request disable-l7-retry if METH_POST
EOF
echo "$members" | awk -F '[ :]+' -v port="$4" 'NF { print "    server", $1, $2 ":" port, "check" }' | sort >> haproxy.new

if cmp -s haproxy.new haproxy.cfg; then
    exit 0
fi
haproxy -q -c -f haproxy.new
mv haproxy.new haproxy.cfg
if [ -e haproxy.pid ]; then
    exec haproxy -q -D -f haproxy.cfg -p haproxy.pid -x "$1/admin.sock" -sf "$(cat haproxy.pid)"
fi
exec haproxy -q -D -f haproxy.cfg -p haproxy.pid
