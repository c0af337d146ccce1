-- Written by gossip-lb for wait_for_server. Holds requests while their backend has no server.
-- In gossip-lb's source, script.py explains the values that this script reads and sets.

local POLL_MS = 100
local MAX_PER_BACKEND = 1000
local MAX_PASSES = 64 -- through the listener; each reload and each failed release adds two
local RELEASE_GAP_MS, MAX_RELEASE_MS = 40, 10000
local FEW_REQUESTS = 8
local STICKY_DELAY_MS = 600 -- servers that recover together pass their health checks up to 500 ms apart
local LISTENER_SLOTS = 1000000000 -- the maxconn of the backup server that leads to the listener
local ID_HEADER = "X-Gossip-Wait" -- a key in the listener's table, a comma, and the sticky cookie's server
local DEFAULT_SERVER_ID = 2147483646 -- of the backup server, in a backend that waits by default
local DEFAULT_WAIT_MS, OUTAGE_POLL_MS = 15000, 500
local CUT_OFF_WAIT_MS = 30000 -- replaces DEFAULT_WAIT_MS if the servers are unreachable
local LATE_CHECKS_MS = 8000 -- added from HAProxy 3.0, whose health checks keep such servers UP that much longer
local CUT_OFF_SLOTS = LISTENER_SLOTS - 1 -- gossip-lb reports such an outage with this maxconn
local GIVEN_UP_SLOTS = LISTENER_SLOTS - 2 -- instead, for a backend whose requests keep connecting
local REPORT_MS = 4000 -- a report of CUT_OFF_SLOTS applies to an outage that begins within this time
local MAX_DEFAULT_WAIT_MS = 20000 -- of one request
local MAX_BEFORE_OVERFLOW = 50 -- replaces MAX_PER_BACKEND, because the overflow costs less than the listener
local MAX_OVERFLOW_POLL_MS = 4000 -- the default connect timeout
local DEFAULT_MAX_LOAD = 0.75 -- the share of maxconn above which a request waits only with wait_for_server
local ALL = "*" -- counts the requests of all backends

-- HAProxy can abort a waiting request without running any more of its Lua code. So nothing is ever
-- subtracted. Each waiting request is counted again in every second instead.
local second, counts, previous_counts = 0, {}, {}
local maxconn
local next_release = {} -- by backend
local default_waits = {} -- by backend; see new_default_wait
-- By backend, as "/name=maxconn/name=maxconn". may_wait stores them, because reject_if_full runs before the
-- rule that names them. While a backend has no entry, no request has waited, so no limit can be reached.
local frontend_limits = {}

local function now_ms()
    local now = core.now()
    return now.sec * 1000 + now.usec // 1000
end

local function current_second()
    local now = core.now().sec
    if now > second then -- the clock of another thread may be ahead
        previous_counts = now == second + 1 and counts or {}
        second, counts = now, {}
    end
    return second
end

local function count_request(totals, backend)
    totals[backend] = (totals[backend] or 0) + 1
    totals[ALL] = (totals[ALL] or 0) + 1
end

local function waiting(name)
    current_second()
    return math.max(counts[name] or 0, previous_counts[name] or 0)
end

-- Without the default wait, requests to silent hosts would keep connecting, however many they are.
local function is_cut_off(backend)
    local default_wait = default_waits[backend]
    return default_wait and default_wait.reported_at > default_wait.served_at - REPORT_MS
end

-- Half of the connections of HAProxy, and of each frontend, remain for the backends that have servers.
local function is_below_limits(txn, backend, connections_per_request)
    for name, limit in (frontend_limits[backend] or ""):gmatch("([^/=]+)=([1-9]%d*)") do
        if core.frontends[name] and math.min(txn.f:fe_conn(name), waiting(ALL) + 1) > limit // 2 then
            return false
        end
    end
    maxconn = maxconn or core.get_info()["Maxconn"]
    local max_total = maxconn // 2 // connections_per_request
    local max_of_backend = is_cut_off(backend) and MAX_BEFORE_OVERFLOW or MAX_PER_BACKEND
    return waiting(backend) < max_of_backend and waiting(ALL) < max_total
end

-- For a moment, the backend's rules then reject requests without this script, which is far cheaper.
local function note_rejection(txn, backend)
    local escaped = backend:gsub("%W", function(character)
        return string.format("_%x", character:byte())
    end)
    txn:set_var("proc.lb_rejected_" .. escaped, txn.f:date(0, "ms"))
end

local function may_wait(txn, backend, connections_per_request)
    frontend_limits[backend] = txn:get_var("txn.lb_frontends")
    if is_cut_off(backend) or is_below_limits(txn, backend, connections_per_request) then
        return true
    end
    note_rejection(txn, backend)
    return false
end

-- Sleep for up to duration_ms. Return false if the client has gone. core.msleep would then log an error.
local function sleep(txn, duration_ms)
    local due = now_ms() + duration_ms
    -- Keep the next three lines adjacent.
    debug.sethook() -- until the next yield; HAProxy's forced yield would cancel the wake time
    act.wake_time(duration_ms) -- never 0, which crashes HAProxy 3.0
    coroutine.yield()
    if now_ms() >= due then
        return true
    end
    -- If HAProxy is ending the request, core.yield returns without a new call of the request's task.
    local calls = txn.f:cpu_calls()
    core.yield()
    return txn.f:cpu_calls() ~= calls
end

-- Requests are released one after the other, so that servers which start a little later get their share.
local function release_time(backend)
    local at = math.max(now_ms(), next_release[backend] or 0)
    next_release[backend] = at + math.min(RELEASE_GAP_MS, MAX_RELEASE_MS // math.max(1, waiting(backend)))
    return math.min(at, now_ms() + MAX_RELEASE_MS)
end

-- Count a waiting request once in each second. Return the second in which it has been counted.
local function recount(backend, counted_in)
    if counted_in ~= current_second() then
        if not counted_in then -- this second's count may still lack the older requests
            count_request(previous_counts, backend)
        end
        count_request(counts, backend)
    end
    return second
end

-- Return true once is_over does, or once has_server has for delay_ms and it is this request's turn.
-- Servers that keep up need no turns. requests_at_servers shows that. At the deadline, any server will do.
-- Return false if there is no server at the deadline, or if HAProxy is aborting the request.
local function wait(txn, backend, deadline, delay_ms, is_over, has_server, requests_at_servers)
    local counted_in, release_at, earliest = nil, nil, 0
    while now_ms() < deadline do
        counted_in = recount(backend, counted_in)
        if is_over() then
            return true
        elseif not has_server() then
            release_at, earliest = nil, now_ms() + delay_ms
        elseif now_ms() < earliest or txn.f:queue(backend) > 0 then
            -- In HAProxy's queue, `timeout queue` would end the wait early.
        elseif requests_at_servers() < FEW_REQUESTS then
            return true
        else
            release_at = release_at or release_time(backend)
            if now_ms() >= release_at then
                return true
            end
        end
        if not sleep(txn, POLL_MS) then
            return false
        end
    end
    return has_server()
end

local function is_old_worker(txn)
    return txn.c:iif(txn.f:stopping(), "yes", "no") == "yes"
end

local function has_own_server(txn, backend)
    if is_cut_off(backend) and txn.f:nbsrv(backend) == 0 then -- the backup server is in MAINT
        return false -- keep waiting, as a request without the default wait would keep connecting
    end
    return txn.f:be_conn_free(backend) < LISTENER_SLOTS // 2
end

-- Hold a request for which the listener has no room. It is not counted, because it needs no second connection.
local function wait_as_overflow(txn, backend)
    local deadline = now_ms() + MAX_DEFAULT_WAIT_MS
    txn:set_var("txn.lb_no_server", 1) -- stays set if HAProxy aborts this action
    while not has_own_server(txn, backend) and not is_old_worker(txn) do
        local remaining_ms = deadline - now_ms()
        -- A millisecond for each request, so that a crowd polls and leaves at 1,000 requests per second.
        local poll_ms = math.min(math.max(POLL_MS, txn.f:be_conn(backend)), MAX_OVERFLOW_POLL_MS)
        if remaining_ms <= 0 or not sleep(txn, math.min(poll_ms, remaining_ms)) then
            return
        end
    end
    txn:unset_var("txn.lb_no_server")
    if not is_old_worker(txn) then -- an old worker passes the request on to the new worker's listener
        txn:unset_var("txn.lb_will_wait")
    end
end

-- The rule before the backup server. At the global maxconn, the listener could not even reject a request.
local function reject_if_full(txn)
    local info, backend = core.get_info(), txn.f:be_name()
    local not_accepted = txn.f:srv_conn(backend .. "/lb:wait") - txn.f:fe_conn("lb:wait")
    local limit = info.Maxconn * (default_waits[backend] and DEFAULT_MAX_LOAD or 1)
    local is_at_maxconn = info.CurrConns + math.max(0, not_accepted) >= limit and not is_old_worker(txn)
    if not is_at_maxconn and is_below_limits(txn, backend, 2) then
        return
    elseif is_cut_off(backend) then
        if not txn:get_var("txn.lb_no_server") then -- the listener sets it when a request's wait has ended
            wait_as_overflow(txn, backend)
        end
        return
    elseif is_at_maxconn then
        txn:set_var("txn.lb_no_server", 1)
    end
    note_rejection(txn, backend) -- many more requests could pass before the listener rejects this one
end

-- A request that has passed the listener before brings its state in the PROXY header.
-- Its deadline is in wall-clock time: up to HAProxy 3.0, each stall puts a worker's own clock behind.
local function read_wait_state(txn, timeout_ms)
    local wall_deadline, passes, retry_mark = (txn.f:fc_pp_unique_id() or ""):match("^lb:wait:(%d+):(%d+)(!?)$")
    local wall_now = txn.f:date(0, "ms")
    wall_deadline = math.min(tonumber(wall_deadline) or math.maxinteger, wall_now + tonumber(timeout_ms))
    return {
        wall_deadline = wall_deadline,
        deadline = now_ms() + (wall_deadline - wall_now),
        passes = (tonumber(passes) or 0) + 1,
        has_retrying_pass = retry_mark == "!",
    }
end

-- Pass the state on, and say whether the next pass is the one that may retry.
local function write_wait_state(txn, state, may_retry)
    if may_retry then
        txn:set_var("txn.lb_untried", 1)
    end
    local retry_mark = may_retry and "" or "!"
    txn:set_var("txn.lb_wait", string.format("lb:wait:%d:%d%s", state.wall_deadline, state.passes, retry_mark))
end

-- The rule of the listener. Its socket has the name of the backend.
local function wait_in_listener(txn, timeout_ms)
    local backend = txn.f:so_name()
    txn:set_var("txn.lb_no_server", 1) -- stays set if HAProxy aborts this action
    local state = read_wait_state(txn, timeout_ms)

    -- A client can forge this header, but cannot guess a key, and could as well send the cookie itself.
    local id, sticky = txn.sf:req_fhdr(ID_HEADER):match("^([^,]*),?([^%s,;~]*)")
    txn.http:req_del_header(ID_HEADER)
    if sticky ~= "" then
        txn:set_var("txn.lb_sticky", sticky)
    end

    -- The table's entry lasts as long as the previous pass, which ends when the client gives up.
    local function is_tracked()
        return (txn.c:table_conn_cur(id, "lb:wait") or 0) > 0
    end

    -- An ID says that the previous pass has tried no server, unless a client has forged it. It is genuine if it
    -- is tracked, or if the request has been here before: this action has then deleted the client's header.
    local has_genuine_id = is_tracked() or (state.passes > 1 and id ~= "")
    -- Only one pass may retry, or a request that crashes its server would do so after each restart.
    write_wait_state(txn, state, has_genuine_id and not state.has_retrying_pass)

    -- An old worker gets no more servers. Its backup server leads to the listener of the new worker.
    local function is_over()
        return is_old_worker(txn) or not is_tracked()
    end

    local function has_server()
        return has_own_server(txn, backend)
    end

    local function requests_at_servers()
        return txn.f:be_conn(backend) - txn.f:srv_conn(backend .. "/lb:wait")
    end

    if state.passes > MAX_PASSES or not may_wait(txn, backend, 2) then
        return
    end
    local delay_ms = sticky == "" and 0 or STICKY_DELAY_MS
    -- A previous pass that has tried a server, or is in an old worker, has no entry. The next pass adds one.
    local may_pass = true
    if is_tracked() then
        local is_released = wait(txn, backend, state.deadline, delay_ms, is_over, has_server, requests_at_servers)
        may_pass = is_released and is_tracked() -- if the entry has gone meanwhile, the client has left
    end
    if may_pass then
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

    if may_wait(txn, backend, 1) then
        wait(txn, backend, now_ms() + tonumber(timeout_ms), 0, function() end, has_server, requests_at_servers)
    end
end

local function remove_last_header(txn, name, side)
    side = side or "req"
    local values = txn.http[side .. "_get_headers"](txn.http)[name:lower()] or {} -- numbered from 0
    txn.http[side .. "_del_header"](txn.http, name)
    for index = 0, #values - 1 do -- `#` ignores index 0, so this omits the last value
        txn.http[side .. "_add_header"](txn.http, name, values[index])
    end
end

-- HANA means that requests have failed. The next check replaces that status at once, unless it times out.
local function has_timed_out(stats)
    local check = stats.check_status or ""
    return check:find("L4TOUT") or (check:find("HANA") and stats.lastchg > 1)
end

-- The state file tells a new worker since when and why each server is DOWN, so a reload does not change the wait.
local function new_default_wait(proxy, backup)
    local served_at, reported_at = -math.huge, -math.huge
    if proxy:get_stats().act == 0 then -- HAProxy 2.6 refuses to delete a server that a script has read
        for _, server in pairs(proxy.servers) do
            local stats = server:get_stats()
            if stats.status:find("^DOWN") then
                served_at = math.max(served_at, now_ms() - stats.lastchg * 1000)
                reported_at = has_timed_out(stats) and now_ms() or reported_at
            end
        end
    end
    return { proxy = proxy, backup = backup, is_open = true, served_at = served_at, reported_at = reported_at }
end

-- Keep the backup server ready only in the first seconds of an outage.
-- MAINT also ends the current waits, unless the servers are unreachable.
local function follow_outage(name, default_wait, cut_off_wait_ms)
    local backup = default_wait.backup
    local report = backup:get_maxconn()
    if report == CUT_OFF_SLOTS then
        default_wait.reported_at = now_ms()
    elseif report == GIVEN_UP_SLOTS then
        default_wait.served_at, default_wait.reported_at = -math.huge, -math.huge
    end
    if report ~= LISTENER_SLOTS then
        backup:set_maxconn(tostring(LISTENER_SLOTS))
    end
    local wait_ms = is_cut_off(name) and cut_off_wait_ms or DEFAULT_WAIT_MS
    local closes_at = default_wait.served_at + OUTAGE_POLL_MS + wait_ms
    if default_wait.proxy:get_stats().act > 0 then
        default_wait.served_at = now_ms()
        if not default_wait.is_open then
            backup:set_ready()
            default_wait.is_open = true
        end
    -- An old worker needs its backup server, which leads to the new worker.
    elseif default_wait.is_open and now_ms() >= closes_at and core.get_info().Stopping == 0 then
        backup:set_maint()
        default_wait.is_open = false
    end
end

core.register_task(function()
    for name, proxy in pairs(core.backends) do
        local backup = proxy.servers["lb:wait"]
        if backup and backup:get_stats().sid == DEFAULT_SERVER_ID then
            default_waits[name] = new_default_wait(proxy, backup)
        end
    end
    local major_version = tonumber(core.get_info().Version:match("^%d+"))
    local cut_off_wait_ms = CUT_OFF_WAIT_MS + (major_version >= 3 and LATE_CHECKS_MS or 0)
    while next(default_waits) do
        for name, default_wait in pairs(default_waits) do
            follow_outage(name, default_wait, cut_off_wait_ms)
        end
        core.msleep(OUTAGE_POLL_MS)
    end
end)
core.register_action("gossip_reject_if_full", { "http-req" }, reject_if_full)
core.register_action("gossip_wait_in_listener", { "http-req" }, wait_in_listener, 1)
core.register_action("gossip_wait_for_server", { "http-req" }, wait_in_backend, 1)
core.register_action("gossip_remove_last_header", { "http-req" }, remove_last_header, 1)
core.register_action("gossip_remove_last_cookie", { "http-res" }, function(txn)
    remove_last_header(txn, "Set-Cookie", "res")
end)
