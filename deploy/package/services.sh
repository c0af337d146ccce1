# Shared by the maintainer scripts: build.py puts this file in place of their line "#SERVICES#".
#
# The programs import some modules only on demand, so a service is stopped while its files are replaced. A marker in
# /run tells postinst that the service was running. Every start and stop obeys policy-rc.d.

has_systemd() {
    [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]
}

reload_units() {
    if has_systemd; then systemctl daemon-reload || true; fi
}

stop_service() {
    has_systemd || return 0
    case $(systemctl is-active "$1.service") in
    active | activating | reloading) touch "/run/$1.was-running" ;;
    esac
    deb-systemd-invoke stop "$1.service" || true
}

# Starts a service that is enabled or was running. A first installation starts nothing: there are no settings yet.
resume_service() {
    has_systemd || return 0
    if systemctl --quiet is-enabled "$1.service"; then
        deb-systemd-invoke start "$1.service" || true
    elif [ -e "/run/$1.was-running" ] && policy_allows_start "$1.service"; then
        # deb-systemd-invoke does not start a disabled unit.
        systemctl start "$1.service" || true
    fi
    rm -f "/run/$1.was-running"
}

policy_allows_start() {
    [ -x /usr/sbin/policy-rc.d ] || return 0
    /usr/sbin/policy-rc.d "$1" start || [ $? = 104 ]
}

forget_service() {
    rm -f "/run/$1.was-running"
    if command -v systemctl >/dev/null; then systemctl --quiet disable "$1.service" || true; fi
}

# The settings file is not a conffile: operators edit it, and dpkg would stop an upgrade to ask about it.
create_settings() {
    if [ ! -e "/etc/gossip/$1" ] && [ ! -L "/etc/gossip/$1" ]; then
        install -D -m 640 "/usr/share/gossip/$1" "/etc/gossip/$1"
    fi
}

purge_settings() {
    rm -f "/etc/gossip/$1"
    rmdir /etc/gossip 2>/dev/null || true
}

# Deletes the .lb.* files in a directory, except those that its haproxy.cfg names, directly or in a crt-list.
# HAProxy would not start without those. It starts without .lb.state, which would bring back old drains.
purge_unnamed_files() {
    own_path="$1/\.lb\.[A-Za-z0-9._/-]*"
    named=$(grep -os "$own_path" "$1/haproxy.cfg" | grep -v '/\.lb\.state$' || true)
    listed=$(echo "$named" | grep '/\.lb\.crt-lists/' | xargs -r grep -ohs "$own_path" || true)
    find "$1"/.lb.* ! -type d 2>/dev/null | grep -vxF -e "$named" -e "$listed" | xargs -r -d '\n' rm -f
    find "$1"/.lb.* -type d -empty -delete 2>/dev/null || true
}
