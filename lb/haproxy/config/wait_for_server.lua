-- Written by gossip-lb for the setting wait_for_server. Holds requests while their backend has no server.

local POLL_MS = 100
local MAX_PER_BACKEND = 1000
local ALL = "*" -- counts the requests of all backends

-- HAProxy can abort a waiting request without running any more of its Lua code. So nothing is ever
-- subtracted. Each waiting request is counted again in every second instead.
local second, counts, previous_counts = 0, {}, {}
local max_total

local function current_second()
    local now = core.now().sec
    if now ~= second then
        previous_counts = now == second + 1 and counts or {}
        second, counts = now, {}
    end
    return now
end

local function waiting(name)
    return math.max(counts[name] or 0, previous_counts[name] or 0)
end

local function has_room(backend)
    -- Half of the connections remain for the backends that have servers.
    max_total = max_total or core.get_info()["Maxconn"] // 2
    current_second()
    return waiting(backend) < MAX_PER_BACKEND and waiting(ALL) < max_total
end

local function wait_for_server(txn, timeout_ms)
    local backend = txn.f:be_name()
    if not has_room(backend) then
        return
    end
    local counted_in
    for _ = 1, math.ceil(tonumber(timeout_ms) / POLL_MS) do
        if counted_in ~= current_second() then
            counted_in = second
            counts[backend] = (counts[backend] or 0) + 1
            counts[ALL] = (counts[ALL] or 0) + 1
        end
        core.msleep(POLL_MS)
        if txn.f:nbsrv(backend) > 0 then
            return
        end
    end
end

core.register_action("gossip_wait_for_server", { "http-req" }, wait_for_server, 1)
