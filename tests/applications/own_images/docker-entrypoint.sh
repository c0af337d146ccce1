#!/bin/sh
echo "the entrypoint script has run"
exec "$@"
