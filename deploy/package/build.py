"""Build the Debian packages `gossip` and `gossip-lb`, and an archive with the files of both, in `dist/`.

The packages include conda-forge's Python interpreter, which `make package` puts into `build/ARCH`, and the
libraries in images/requirements.lock. They run on glibc 2.28 or later. The build runs no packaged binary, so
it also works for another architecture. The arguments are the fields of `Target`.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from shutil import ignore_patterns
from subprocess import PIPE
from typing import NamedTuple

from manuals import write_manuals
from pruning import ACME_LIBRARIES, UNUSED

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
STAGE = ROOT / "build" / "package"
DIST = ROOT / "dist"
GOSSIP, BALANCER = STAGE / "gossip", STAGE / "gossip-lb"
PREFIX = "usr/lib/gossip"

PLATFORMS = ("manylinux_2_28", "manylinux2014")
"""The platforms for pip, which would otherwise choose wheels for the build machine's glibc."""
BALANCERS = ("lb", "inotify_simple*", "jinja2*", "markupsafe*", *ACME_LIBRARIES)
"""Libraries that only gossip-lb needs."""
SHELLS = {
    "bash": "usr/share/bash-completion/completions/{}",
    "zsh": "usr/share/zsh/vendor-completions/_{}",
    "fish": "usr/share/fish/vendor_completions.d/{}.fish",
}
"""The path from which each shell loads a command's completion script."""


class Target(NamedTuple):
    """The architecture of the packages, and the tools that build for it on this machine."""

    arch: str  # Debian's name, such as arm64
    machine: str  # the wheels' name, such as aarch64
    strip: str
    python: str  # has the minor version of the packaged interpreter, and therefore the same bytecode

    @property
    def downloads(self) -> Path:
        """The directory with the interpreter to package, and with micromamba's cache."""
        return ROOT / "build" / self.arch


def main(target: Target) -> None:
    """Build the packages and the archive from scratch."""
    # With this variable, dpkg-deb would change the modification times that Python uses to validate bytecode.
    os.environ.pop("SOURCE_DATE_EPOCH", None)
    shutil.rmtree(STAGE, ignore_errors=True)
    for package in (GOSSIP, BALANCER):
        shutil.copytree(HERE / package.name, package)
    libraries = install(GOSSIP / PREFIX, target)
    version = (libraries / "gossip" / "version.txt").read_text()
    # Omit column positions from tracebacks, because their tables would increase every agent's memory use.
    compiler = (target.python, "-Xno_debug_ranges", HERE / "bytecode.py")
    run(*compiler, libraries.parent, PYTHONDONTWRITEBYTECODE="")
    for package in (GOSSIP, BALANCER):
        add_completion(package)
        write_manuals(package.name, version, package / "usr/share/man/man1")
    add_licences(GOSSIP / "usr/share/doc/gossip", target)
    for path in [found for name in BALANCERS for found in libraries.glob(name)]:
        place = BALANCER / path.relative_to(GOSSIP)
        place.parent.mkdir(parents=True, exist_ok=True)
        path.rename(place)
    DIST.mkdir(exist_ok=True)
    for package in (GOSSIP, BALANCER):
        set_modes(package)
    files = [argument for package in (GOSSIP, BALANCER) for argument in ("-C", package, "usr", "etc")]
    run("tar", "-czf", DIST / f"gossip_{version}_{target.arch}.tar.gz", "--owner=0", "--group=0", *files)
    for package in (GOSSIP, BALANCER):
        pack(package, version, target.arch)


def run(*command: str | Path, **variables: str) -> str:
    """Run a command and return its standard output. Its error output goes to the terminal."""
    env = os.environ | variables
    return subprocess.run(command, env=env, stdout=PIPE, text=True, check=True).stdout  # noqa: S603 - ours


def install(prefix: Path, target: Target) -> Path:
    """Install the interpreter and all libraries under `prefix`. Return the library directory."""
    interpreter, found = target.downloads / "interpreter", STAGE / "libraries"
    options = ("-q", "--no-compile", "--root-user-action=ignore", f"--target={found}")
    pip = (target.python, "-m", "pip", "install", *options)
    locked = ROOT / "images/requirements.lock"
    platforms = [f"--platform={name}_{target.machine}" for name in PLATFORMS]
    run(*pip, "--only-binary=:all:", *platforms, "--require-hashes", "-r", locked)
    run(*pip, "--no-deps", ROOT)

    (standard,) = (interpreter / "lib").glob("python3.??")
    libraries = prefix / "lib" / standard.name / "site-packages"
    shutil.copytree(standard, libraries.parent, ignore=ignore_patterns(*UNUSED))
    shutil.copytree(found, libraries, ignore=ignore_patterns(*UNUSED))
    (prefix / "bin").mkdir()
    shutil.copy(interpreter / "bin/python3", prefix / "bin")
    for library in (interpreter / "lib").glob("*.so.*"):
        shutil.copy(library, prefix / "lib", follow_symlinks=False)
    run(target.strip, "--strip-unneeded", prefix / "bin/python3", *prefix.rglob("*.so*"))
    run("find", prefix / "lib", "-type", "f", "-exec", "chmod", "644", "{}", "+")
    return libraries


def add_completion(package: Path) -> None:
    """Add shell completion for the package's command."""
    variable = f"_{package.name.upper().replace('-', '_')}_COMPLETE"
    for shell, place in SHELLS.items():
        command = (sys.executable, package / "usr/bin" / package.name)
        write(package / place.format(package.name), run(*command, **{variable: f"{shell}_source"}))


def add_licences(documents: Path, target: Target) -> None:
    """Add the licences of the interpreter's components. The Python libraries include their own licences."""
    for licences in (target.downloads / "micromamba/pkgs").rglob("*/info/licenses"):
        part = licences.parents[1].name.rsplit("-", 2)[0]
        if part != "pip":
            shutil.copytree(licences, documents / "licences" / part)
    shutil.copy(ROOT / "gossip/NOTICE.txt", documents / "licences")


def set_modes(package: Path) -> None:
    """Make every file readable by all users, except the settings file, which may contain passwords."""
    run("chmod", "-R", "u=rwX,go=rX", package)
    (settings,) = (package / "etc").rglob("*.env")
    settings.chmod(0o640)


def pack(package: Path, version: str, arch: str) -> None:
    """Write the Debian package. Its settings file becomes a template, which postinst copies to /etc."""
    (settings,) = (package / "etc").rglob("*.env")
    templates = package / "usr/share/gossip"
    templates.mkdir()
    templates.chmod(0o755)
    settings.rename(templates / settings.name).chmod(0o644)
    for name in ("postinst", "prerm", "postrm"):
        script = package / "DEBIAN" / name
        script.write_text(script.read_text().replace("#SERVICES#", (HERE / "services.sh").read_text()))
    size = sum(path.lstat().st_size for path in package.rglob("*") if path.is_file()) // 1024
    control = package / "DEBIAN/control"
    fields = control.read_text().replace("@VERSION@", version).replace("@ARCH@", arch)
    control.write_text(fields.replace("@SIZE@", str(size)))
    run("dpkg-deb", "--root-owner-group", "-Zxz", "-z1", "--build", package, DIST)


def write(path: Path, text: str) -> None:
    """Write a file, creating its parent directories."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


if __name__ == "__main__":
    main(Target(*sys.argv[1:]))
