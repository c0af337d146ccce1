#!/bin/sh
# Usage: release.sh RELEASE. Replaces the gunicorn of the host whose directory is the working directory.
# Like `systemctl restart` of a simple unit, it returns before the new application is ready.
set -eu
echo "$1" >release
date +%s.%N >began

# A test keeps the command running with the file `pause`, for at most a minute.
for _ in $(seq 600); do
    [ -e pause ] || break
    sleep 0.1
done

# SIGKILL makes every request that the drain has missed fail.
if [ -e pid ]; then
    kill -KILL "-$(cat pid)" 2>/dev/null || true
    sleep 0.2
fi
export GUNICORN_CMD_ARGS="${GUNICORN_CMD_ARGS:---threads 16}"
RELEASE=$1 setsid "$PYTHON" -m gunicorn --bind "$ADDRESS" --no-control-socket \
    --pythonpath "$(dirname "$0")" application </dev/null >>gunicorn.log 2>&1 &
echo $! >pid
date +%s.%N >ended
