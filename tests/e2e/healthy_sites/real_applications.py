"""WordPress, Gitea and NiceGUI, with the methods of `rows.StandIn`. `make application-peers` installs them.

Each release is a directory in the site's folder. `INCOMPLETE` lacks one file that the home page links.
"""

import shutil
import subprocess
from pathlib import Path

from tests.e2e.healthy_sites import mariadb
from tests.e2e.healthy_sites.real_clients import GITEA_PASSWORD, GITEA_USER, GiteaTab, NiceGuiTab, NoStreams
from tests.e2e.healthy_sites.rows import PLAIN
from tests.support.load import HOST_NAME
from tests.support.paths import APPLICATIONS, ROOT

GOOD, INCOMPLETE = "v1", "incomplete"


class WebApplication:
    programs: tuple[Path, ...]
    health_check: str
    linked_file: str  # its path in the directory of a release

    def prepare(self, site):
        self._releases = site.folder / "releases"
        self._write_release(site, self._releases / GOOD)

    def add_incomplete_release(self):
        shutil.copytree(self._releases / GOOD, self._releases / INCOMPLETE, symlinks=True)
        (self._releases / INCOMPLETE / self.linked_file).unlink()

    def command(self, host, port):
        real = self._set_up_host(host, port, f"{self._releases}/$RELEASE")
        script = host.folder / "start.sh"
        script.write_text(f'[ "$RELEASE" != broken ] || exec {PLAIN.command(host, port)}\nexec {real}\n')
        return f"sh {script}"

    def count_unfinished(self, _host):
        """A web server does not count connections that end without a request."""
        return 0

    def _write_release(self, site, folder):
        raise NotImplementedError

    def _set_up_host(self, host, port, release):
        """Return the shell command that serves the directory `release` on `host`."""
        raise NotImplementedError


# --- WordPress

WORDPRESS = ROOT / ".peers/wordpress/usr"
PHP = WORDPRESS / "bin/php"
WP_CONFIG = """<?php
define('DB_HOST', 'localhost:{socket}');
define('DB_NAME', '{database}');
define('DB_USER', 'root');
define('DB_PASSWORD', '');
define('WP_HOME', 'http://{host}');
define('WP_SITEURL', WP_HOME);
define('WP_DEFAULT_THEME', 'twentytwentythree');
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
define('AUTOMATIC_UPDATER_DISABLED', true);
require_once ABSPATH . 'wp-includes/plugin.php';
// WP_HTTP_BLOCK_EXTERNAL still allows requests to the site's own name.
add_filter('pre_http_request', fn() => new WP_Error('offline'));
// Link one stylesheet for all blocks. WordPress links a block's own stylesheet only if that file exists.
add_filter('should_load_separate_core_block_assets', '__return_false', 20);
function wp_mail() {{ return true; }}
$table_prefix = 'wp_';
require_once ABSPATH . 'wp-settings.php';
"""
WP_INSTALL = f"""
$_SERVER['HTTP_HOST'] = '{HOST_NAME}';
define('WP_INSTALLING', true);
require 'wp-load.php';
require 'wp-admin/includes/upgrade.php';
wp_install('Shop', 'admin', 'admin@example.com', false);
exit(is_blog_installed() ? 0 : 1);
"""


class WordPress(WebApplication):
    """Runs under PHP's own web server. All hosts share one MariaDB."""

    programs = PHP, *mariadb.PROGRAMS
    health_check = "/wp-login.php"
    linked_file = "wp-includes/css/dist/block-library/style.min.css"

    def streams(self, _row, _address, _port, _tls):
        return NoStreams()

    def _write_release(self, site, folder):
        socket = mariadb.start_local_server(site.folder / "database")
        shutil.copytree(WORDPRESS / "share/wordpress", folder, symlinks=True)
        config = WP_CONFIG.format(socket=socket, database=mariadb.DATABASE, host=HOST_NAME)
        (folder / "wp-config.php").write_text(config)
        _run(*_php(), "-r", WP_INSTALL, cwd=folder)

    def _set_up_host(self, host, port, release):
        return f"env PHP_CLI_SERVER_WORKERS=4 {' '.join(_php())} -S {host.address}:{port} -t {release}"


def _php():
    """Return the command of a PHP that reads none of the machine's settings."""
    (extensions,) = (path.parent for path in WORDPRESS.glob("lib/php/*/mysqli.so"))
    settings = [f"extension_dir={extensions}", "zend_extension=opcache"]
    settings += [f"extension={name}" for name in ("mysqlnd", "mysqli", "ctype")]
    return [str(PHP), "-n", *(f"-d{setting}" for setting in settings)]


# --- Gitea

GITEA = ROOT / ".peers/gitea/bin/gitea"
GITEA_PREFIX = "/git"
APP_INI = """
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
HTTP_ADDR = {address}
HTTP_PORT = {port}
ROOT_URL = {url}
OFFLINE_MODE = true
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[ui]
DEFAULT_THEME = shop
[cron.update_checker]
ENABLED = false
"""


class Gitea(WebApplication):
    """Gitea's own files are in its binary, so a release is the directory ``custom`` with a theme.

    Each host has its own SQLite database.
    """

    programs = (GITEA,)
    health_check = "/api/healthz"
    linked_file = "public/assets/css/theme-shop.css"

    def streams(self, _row, address, port, _tls):
        return GiteaTab(address, port, GITEA_PREFIX)

    def _write_release(self, _site, folder):
        theme = folder / self.linked_file
        theme.parent.mkdir(parents=True)
        theme.write_text('@import "theme-gitea-light.css";\n')

    def _set_up_host(self, host, port, release):
        config = host.folder / "app.ini"
        url = f"http://{HOST_NAME}{GITEA_PREFIX}/"
        config.write_text(APP_INI.format(address=host.address, port=port, url=url))
        gitea = "env", f"HOME={host.folder}", str(GITEA), f"--work-path={host.folder}", f"--config={config}"
        user = f"--username={GITEA_USER}", f"--password={GITEA_PASSWORD}", f"--email={GITEA_USER}@example.com"
        _run(*gitea, "migrate")
        _run(*gitea, "admin", "user", "create", *user, "--must-change-password=false")
        return f"{' '.join(gitea)} --custom-path={release} web"


# --- NiceGUI

NICEGUI = ROOT / ".peers/nicegui"


class NiceGui(WebApplication):
    """A release has its own copy of the package ``nicegui``, whose page loads stylesheets with @import."""

    programs = (NICEGUI / "bin/uvicorn",)  # unlike the interpreter, it exists only after the installation
    health_check = "/healthz"
    linked_file = "nicegui/static/nicegui.css"

    def streams(self, _row, address, port, _tls):
        return NiceGuiTab(address, port)

    def _write_release(self, _site, folder):
        (package,) = NICEGUI.glob("lib/*/site-packages/nicegui")
        shutil.copytree(package, folder / "nicegui")
        shutil.copy(APPLICATIONS / "nicegui_shop.py", folder)

    def _set_up_host(self, host, port, release):
        # NiceGUI runs in a test mode if it finds pytest's variable.
        python = f"env -u PYTEST_CURRENT_TEST {NICEGUI}/bin/python"
        return f"{python} {release}/nicegui_shop.py {host.address} {port}"


def _run(*command, cwd=None):
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
