"""The README's site in a directory, and a reader who types the manual's commands there."""

import re
import shutil
import subprocess
from functools import cache
from pathlib import Path

from tests.e2e.containers.build import build_agent
from tests.e2e.containers.engine import ROOT, ComposeSite, Images, run
from tests.e2e.containers.visitors import Visitors
from tests.e2e.https.manual import blocks
from tests.support.certificates import ROOT_CA
from tests.support.paths import APPLICATIONS
from tests.support.waiting import eventually

README, COMPOSE_PAGE = "../README.md", "howto/compose.md"
AGENT_LINES, COMPOSE_FILE, SETTINGS, _ = blocks(README, "Start the site")
DEPLOY = blocks(README, "Deploy a release")[0]
DJANGO_SHOP = "tests/applications/django_shop"
DJANGO_LINES = """COPY release ./
RUN python3 shop.py
CMD ["python3", "-m", "gunicorn", "-b", ":8000", "--threads", "4", "--worker-tmp-dir", "/dev/shm", "shop"]
"""


@cache
def build_django(images: Images) -> str:
    """Build the Django shop's base image, and return its name."""
    return images.build(
        "", tag=f"{images.prefix}-django", file=f"{DJANGO_SHOP}/Dockerfile", context=DJANGO_SHOP
    )


def write_site(folder: Path, before: str, after: str, clone: Path = ROOT) -> None:
    """Save the README's files, and link `clone` next to `folder`. The texts are Dockerfile lines."""
    agent_lines, compose_file, settings, _ = blocks(f"{clone}/README.md", "Start the site")
    (folder / "lb").mkdir(parents=True)
    (folder / "lb/lb.toml").write_text(settings)
    (folder / "compose.yaml").write_text(compose_file)
    (folder / "Dockerfile").write_text(f"{before}\n{agent_lines}{after}\n")
    if not folder.with_name("gossip").exists():
        folder.with_name("gossip").symlink_to(clone)


def write_django_shop(folder: Path, base_image: str, clone: Path = ROOT) -> None:
    """Save the README's site with release 1 of the Django shop. `build_django` builds the base image."""
    write_site(folder, f"FROM {base_image}", DJANGO_LINES, clone)
    (folder / "release").write_text("1")


def write_plain_shop(folder: Path) -> None:
    """Save the README's site with the application in shop/."""
    shutil.copytree(APPLICATIONS / "shop", folder)
    before, keyword, command = (folder / "Dockerfile").read_text().partition("CMD")
    write_site(folder, before, keyword + command)


def add_https(folder: Path, authority_url: str) -> None:
    """Make the README's edit for HTTPS, with a test authority."""
    diff, _ = blocks(README, "Add HTTPS")
    authority = f'+acme_directory = "{authority_url}"\n+acme_ca_file = "/etc/gossip/ca.pem"\n'
    (folder / "lb/ca.pem").write_bytes(ROOT_CA.pem)
    apply_diff(folder / "lb/lb.toml", diff.replace("+acme_email", f"{authority}+acme_email"))


def advised_command(output: str) -> str:
    """Return the command that the `output` of `update` gives for a rollback."""
    (command,) = re.findall(r"(?m)^update: to roll back, run: (.*)$", output)
    return command


def apply_diff(file: Path, diff: str) -> None:
    """Edit `file` as a ``diff`` block of the manual says."""
    lines = diff.splitlines()
    before = "".join(f"{line[1:]}\n" for line in lines if not line.startswith("+"))
    after = "".join(f"{line[1:]}\n" for line in lines if not line.startswith("-"))
    assert before in file.read_text()
    file.write_text(file.read_text().replace(before, after))


class Reader:
    """Runs the site in `folder` on this machine's Docker daemon.

    Only the images' names differ from the manual. The network is internal, so requests go to the load
    balancer's container instead of a published port. For the `clone` of another version, the caller builds
    the `images`.
    """

    def __init__(self, site: ComposeSite, images: Images, folder: Path, clone: Path = ROOT) -> None:
        self.site, self.images, self.folder, self.clone = site, images, folder, clone
        self.env = site.environment | {"COMPOSE_PROJECT_NAME": site.name}
        if clone == ROOT:
            build_agent(images)

    def adapted(self, text: str) -> str:
        prefix = self.images.prefix
        network = self.env.get("BUILD_NETWORK", "default")
        text = re.sub(r"gossip-(agent|haproxy)", rf"{prefix}-\1", text)
        text = re.sub(r" shop:(?=\S)", f" {prefix}-shop:", text)
        text = text.replace("previous-web", f"{self.site.name}-previous")
        text = re.sub(r" +ports: .*\n", "", text).replace(
            "{context: .,", f"{{context: ., network: {network},"
        )
        return text.replace("sudo ", "").replace("~/gossip", str(self.clone))

    def start(
        self, replicas: int, networks: str = "{default: {internal: true}}", *, build_images: bool = False
    ) -> None:
        """Start the site. Unless `build_images` is set, skip the README's command that builds `images`."""
        for file in (self.folder / "Dockerfile", self.folder / "compose.yaml"):
            file.write_text(self.adapted(file.read_text()))
        self.edit("compose.yaml", "replicas: 3", f"replicas: {replicas}")
        self.append("compose.yaml", f"networks: {networks}\n")
        *_, start = blocks(f"{self.clone}/README.md", "Start the site")
        self.type(start if build_images else start.removeprefix("~/gossip/images/build"))
        self.wait_for_servers(replicas)

    def wait_for_servers(self, count: int, backend: str = "web") -> None:
        def status() -> str:
            return self.site.container("haproxy").execute("sh", "-c", "gossip-lb status || true")

        eventually(lambda: f"{backend}: {count} of {count} server" in status(), 120, status, interval=1)

    def type(self, commands: str) -> str:
        return run(["sh", "-ec", f"cd {self.folder}\n{self.adapted(commands)}"], env=self.env, timeout=600)

    def spawn(self, commands: str) -> subprocess.Popen[str]:
        """Start `commands` in a process group of their own, with a pipe for standard error."""
        command = ["env", *map("=".join, self.env.items()), "sh", "-ec", self.adapted(commands)]
        return subprocess.Popen(command, cwd=self.folder, stderr=subprocess.PIPE, text=True, process_group=0)

    def append(self, path: str, text: str) -> None:
        with (self.folder / path).open("a") as file:
            file.write(self.adapted(text))

    def edit(self, path: str, old: str, new: str) -> None:
        file = self.folder / path
        assert old in file.read_text()
        file.write_text(file.read_text().replace(old, new))


class Shop(Reader):
    """Runs the site of `write_django_shop`, and deploys it with the README's commands."""

    def __init__(self, site: ComposeSite, images: Images, folder: Path, clone: Path = ROOT) -> None:
        super().__init__(site, images, folder, clone)
        deploy = blocks(f"{clone}/README.md", "Deploy a release")[0]
        self.build_command, _, self.update_command = deploy.strip().rpartition("\n")

    def build(self, release: str) -> None:
        (self.folder / "release").write_text(release)
        self.type(self.build_command)

    def update(self, flags: str = "") -> None:
        self.type(f"{self.update_command} {flags}")

    def visitors(self, **options) -> Visitors:
        return Visitors(self.site.address(), **options)
