"""`wait_for_server`: a request waits while its backend has no server.

    client -> frontend -> backend -> backup server -> listener -> backend -> server
              '--------- first pass ----------'       '----- second pass -----'

The backend gets a last backup server, which leads to a listener of the same HAProxy. So a request arrives
there whenever load balancing finds no other server, also after failed connection attempts. The listener holds
the request until the backend has a server, and then sends it through the backend a second time.

Each pass is an HTTP transaction with its own ``txn.`` variables. A request takes these steps:

1. The first pass sets ``lb_will_wait`` if the backend has only its backup server.
2. The listener stores the deadline in ``lb_wait``, and the server of the sticky cookie in ``lb_sticky``. It
   sets ``lb_untried`` if no pass has retried the request, so that the second pass may. The request waits.
3. If the request may not wait or has waited in vain, a Lua script sets ``lb_no_server``, which causes a 503.
4. The second pass sets ``lb_responded`` when a server responds. Any other response is HAProxy's own.
5. The first pass stores the status of HAProxy's own error in ``lb_error``, and sends its frontend's page
   instead. It keeps the sticky cookie that the second pass has inserted in ``lb_cookie``.

A request that arrives after failed connection attempts has missed step 1. It still waits, but can lose its
sticky server, and its wait counts towards ``timeout server``.

After a reload, the old worker gets no more servers. So it ends each wait at once, and the backup server takes
the request to the new worker's listener, for a further pass. The socket is abstract, because a chroot would
hide a file.

Without the setting, a backend uses the listener too, but only in the first seconds of an outage. The script
then puts the backup server into MAINT, so that requests fail at once and HAProxy shows the backend as DOWN.
That time is longer if gossip-lb reports that the servers are unreachable (see `lb.policy.traffic.busy`). The
requests for which the listener has no room are then the *overflow*: they wait before step 2, in their pass.

Start at `plan`. `passes` has the backend's lines, and `listener` the listener's. `cookie` and `retries` each
have lines of both. The ``lua.`` actions are in script.lua: read `script` first, which explains that file.
"""
