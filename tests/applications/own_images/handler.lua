-- Responds to /SECONDS after that time, and names its container.
function handle(request)
    request.usleep(math.floor(1e6 * (tonumber(request.uri:sub(2)) or 0)))
    request.headers_out["X-Server"] = os.getenv("HOSTNAME")
    request:puts("done")
    return apache2.OK
end
