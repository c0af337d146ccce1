-- Written by gossip-lb for the setting wait_for_server. Holds requests while their backend has no server.

local POLL_MS = 100
local MAX_PER_BACKEND = 1000
local MAX_PASSES = 64 -- through the listener; each reload and each failed release adds two
local RELEASE_GAP_MS, MAX_RELEASE_MS = 40, 10000
local FEW_REQUESTS = 8
local LISTENER_SLOTS = 1000000000 -- the maxconn of the backup server that leads to the listener
local ID_HEADER = "X-Gossip-Wait"
local ALL = "*" -- counts the requests of all backends

-- HAProxy can abort a waiting request without running any more of its Lua code. So nothing is ever
-- subtracted. Each waiting request is counted again in every second instead.
local second, counts, previous_counts = 0, {}, {}
local maxconn
local next_release = {} -- by backend

local function now_ms()
    local now = core.now()
    return now.sec * 1000 + now.usec // 1000
end

local function current_second()
    local now = core.now().sec
    if now ~= second then
        previous_counts = now == second + 1 and counts or {}
        second, counts = now, {}
    end
    return now
end

local function waiting(name)
    current_second()
    return math.max(counts[name] or 0, previous_counts[name] or 0)
end

-- Half of HAProxy's connections remain for the backends that have servers.
local function may_wait(backend, connections_per_request)
    maxconn = maxconn or core.get_info()["Maxconn"]
    local max_total = maxconn // 2 // connections_per_request
    return waiting(backend) < MAX_PER_BACKEND and waiting(ALL) < max_total
end

-- Requests are released one after the other, so that servers which start a little later get their share.
local function release_time(backend)
    local at = math.max(now_ms(), next_release[backend] or 0)
    next_release[backend] = at + math.min(RELEASE_GAP_MS, MAX_RELEASE_MS // math.max(1, waiting(backend)))
    return math.min(at, now_ms() + MAX_RELEASE_MS)
end

-- Return true once can_end does and it is this request's turn, or false at the deadline.
-- Servers that keep up need no turns. requests_at_servers shows that.
local function wait(backend, deadline, can_end, requests_at_servers)
    local counted_in, release_at
    while now_ms() < deadline do
        if counted_in ~= current_second() then
            counted_in = second
            counts[backend] = (counts[backend] or 0) + 1
            counts[ALL] = (counts[ALL] or 0) + 1
        end
        if not can_end() then
            release_at = nil
        elseif requests_at_servers() < FEW_REQUESTS then
            return true
        else
            release_at = release_at or release_time(backend)
            if now_ms() >= release_at then
                return true
            end
        end
        core.msleep(POLL_MS) -- never 0, which crashes HAProxy 3.0
    end
    return can_end()
end

-- The rule of the listener. Its socket has the name of the backend.
local function wait_in_listener(txn, timeout_ms)
    local backend = txn.f:so_name()
    txn:set_var("txn.lb_no_server", 1) -- stays set if HAProxy aborts this action
    -- A request that has passed the listener before brings its deadline in the PROXY header.
    local deadline, passes = (txn.f:fc_pp_unique_id() or ""):match("^lb:wait:(%d+):(%d+)$")
    deadline = math.min(tonumber(deadline) or math.maxinteger, now_ms() + tonumber(timeout_ms))
    passes = (tonumber(passes) or 0) + 1
    txn:set_var("txn.lb_wait", string.format("lb:wait:%d:%d", deadline, passes))

    local id = txn.sf:req_fhdr(ID_HEADER)
    txn.http:req_del_header(ID_HEADER)

    -- The table's entry lasts as long as the previous pass, which ends when the client gives up.
    local function is_tracked()
        return (txn.c:table_conn_cur(id, "lb:wait") or 0) > 0
    end

    -- An old worker gets no more servers. Its backup server leads to the listener of the new worker.
    local function can_end()
        local is_old_worker = txn.c:iif(txn.f:stopping(), "yes", "no") == "yes"
        return is_old_worker or not is_tracked() or txn.f:be_conn_free(backend) < LISTENER_SLOTS // 2
    end

    local function requests_at_servers()
        return txn.f:be_conn(backend) - txn.f:srv_conn(backend .. "/lb:wait")
    end

    if passes > MAX_PASSES or not may_wait(backend, 2) then
        return
    end
    -- A previous pass that has tried a server, or is in an old worker, has no entry. The next pass adds one.
    if not is_tracked() or (wait(backend, deadline, can_end, requests_at_servers) and is_tracked()) then
        txn:unset_var("txn.lb_no_server")
    end
end

-- The rule of a backend that cannot use the listener.
local function wait_in_backend(txn, timeout_ms)
    local backend = txn.f:be_name()

    local function has_server()
        return txn.f:nbsrv(backend) > 0
    end

    local function requests_at_servers()
        return txn.f:be_conn(backend) - waiting(backend)
    end

    if may_wait(backend, 1) then
        wait(backend, now_ms() + tonumber(timeout_ms), has_server, requests_at_servers)
    end
end

local function remove_last_header(txn, name)
    local values = txn.http:req_get_headers()[name:lower()] or {} -- numbered from 0
    txn.http:req_del_header(name)
    for index = 0, #values - 1 do
        txn.http:req_add_header(name, values[index])
    end
end

core.register_action("gossip_wait_in_listener", { "http-req" }, wait_in_listener, 1)
core.register_action("gossip_wait_for_server", { "http-req" }, wait_in_backend, 1)
core.register_action("gossip_remove_last_header", { "http-req" }, remove_last_header, 1)
