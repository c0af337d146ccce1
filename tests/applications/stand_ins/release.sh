#!/bin/sh
# Usage: release.sh RELEASE. Replaces the application of the host whose directory is the working directory.
# The variable APPLICATION has its command. This script returns before the new application is ready.
set -eu
if [ -e pid ]; then
    kill -KILL "-$(cat pid)" 2>/dev/null || true
    sleep 0.2
fi
RELEASE=$1 setsid sh -c "exec $APPLICATION" </dev/null >>application.log 2>&1 &
echo $! >pid
