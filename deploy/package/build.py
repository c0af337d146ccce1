"""Build the Debian packages `gossip` and `gossip-lb`, and an archive with the files of both, in `dist/`.

The packages include conda-forge's Python interpreter, which `make package` puts into `build/interpreter`, and
the libraries in images/requirements.lock. They run on glibc 2.28 or later.
"""

import os
import shutil
import subprocess
from pathlib import Path
from shutil import ignore_patterns
from subprocess import PIPE

from manuals import write_manuals
from pruning import ACME_LIBRARIES, UNUSED

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
INTERPRETER = ROOT / "build" / "interpreter"
STAGE = ROOT / "build" / "package"
DIST = ROOT / "dist"
GOSSIP, BALANCER = STAGE / "gossip", STAGE / "gossip-lb"
PREFIX = "usr/lib/gossip"

PLATFORMS = ("--platform=manylinux_2_28_x86_64", "--platform=manylinux2014_x86_64")
"""The platforms for pip, which would otherwise choose wheels for the build machine's glibc."""
BALANCERS = ("lb", "jinja2*", "markupsafe*", *ACME_LIBRARIES)
"""Libraries that only gossip-lb needs."""
SHELLS = {
    "bash": "usr/share/bash-completion/completions/{}",
    "zsh": "usr/share/zsh/vendor-completions/_{}",
    "fish": "usr/share/fish/vendor_completions.d/{}.fish",
}
"""The path from which each shell loads a command's completion script."""


def main() -> None:
    """Build the packages and the archive from scratch."""
    # With this variable, dpkg-deb would change the modification times that Python uses to validate bytecode.
    os.environ.pop("SOURCE_DATE_EPOCH", None)
    shutil.rmtree(STAGE, ignore_errors=True)
    for package in (GOSSIP, BALANCER):
        shutil.copytree(HERE / package.name, package)
    libraries = install(GOSSIP / PREFIX)
    version = (libraries / "gossip" / "version.txt").read_text()
    # Omit column positions from tracebacks, because their tables would increase every agent's memory use.
    compiler = (INTERPRETER / "bin/python3", "-Xno_debug_ranges", HERE / "bytecode.py")
    run(*compiler, libraries.parent, PYTHONDONTWRITEBYTECODE="")
    for package in (GOSSIP, BALANCER):
        add_completion(package)
        write_manuals(package.name, version, package / "usr/share/man/man1")
    add_licences(GOSSIP / "usr/share/doc/gossip")
    for path in [found for name in BALANCERS for found in libraries.glob(name)]:
        place = BALANCER / path.relative_to(GOSSIP)
        place.parent.mkdir(parents=True, exist_ok=True)
        path.rename(place)
    DIST.mkdir(exist_ok=True)
    for package in (GOSSIP, BALANCER):
        set_modes(package)
    files = [argument for package in (GOSSIP, BALANCER) for argument in ("-C", package, "usr", "etc")]
    run("tar", "-czf", DIST / f"gossip_{version}_amd64.tar.gz", "--owner=0", "--group=0", *files)
    for package in (GOSSIP, BALANCER):
        pack(package, version)


def run(*command: str | Path, **variables: str) -> str:
    """Run a command and return its standard output. Its error output goes to the terminal."""
    env = os.environ | variables
    return subprocess.run(command, env=env, stdout=PIPE, text=True, check=True).stdout  # noqa: S603 - ours


def install(prefix: Path) -> Path:
    """Install the interpreter and all libraries under `prefix`. Return the library directory."""
    python, found = INTERPRETER / "bin/python3", STAGE / "libraries"
    options = ("-q", "--no-compile", "--root-user-action=ignore", f"--target={found}")
    pip = (python, "-m", "pip", "install", *options)
    locked = ROOT / "images/requirements.lock"
    run(*pip, "--only-binary=:all:", *PLATFORMS, "--require-hashes", "-r", locked)
    run(*pip, "--no-deps", ROOT)

    (standard,) = (INTERPRETER / "lib").glob("python3.??")
    libraries = prefix / "lib" / standard.name / "site-packages"
    shutil.copytree(standard, libraries.parent, ignore=ignore_patterns(*UNUSED))
    shutil.copytree(found, libraries, ignore=ignore_patterns(*UNUSED))
    (prefix / "bin").mkdir()
    shutil.copy(python, prefix / "bin")
    for library in (INTERPRETER / "lib").glob("*.so.*"):
        shutil.copy(library, prefix / "lib", follow_symlinks=False)
    run("strip", "--strip-unneeded", prefix / "bin/python3", *prefix.rglob("*.so*"))
    run("find", prefix / "lib", "-type", "f", "-exec", "chmod", "644", "{}", "+")
    return libraries


def add_completion(package: Path) -> None:
    """Add shell completion for the package's command."""
    variable = f"_{package.name.upper().replace('-', '_')}_COMPLETE"
    for shell, place in SHELLS.items():
        command = (GOSSIP / PREFIX / "bin/python3", package / "usr/bin" / package.name)
        write(package / place.format(package.name), run(*command, **{variable: f"{shell}_source"}))


def add_licences(documents: Path) -> None:
    """Add the licences of the interpreter's components. The Python libraries include their own licences."""
    for licences in (ROOT / "build/micromamba/pkgs").rglob("*/info/licenses"):
        part = licences.parents[1].name.rsplit("-", 2)[0]
        if part != "pip":
            shutil.copytree(licences, documents / "licences" / part)
    shutil.copy(ROOT / "gossip/NOTICE.txt", documents / "licences")


def set_modes(package: Path) -> None:
    """Make every file readable by all users, except the settings file, which may contain passwords."""
    run("chmod", "-R", "u=rwX,go=rX", package)
    (settings,) = (package / "etc").rglob("*.env")
    settings.chmod(0o640)


def pack(package: Path, version: str) -> None:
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
    control.write_text(control.read_text().replace("@VERSION@", version).replace("@SIZE@", str(size)))
    run("dpkg-deb", "--root-owner-group", "-Zxz", "-z1", "--build", package, DIST)


def write(path: Path, text: str) -> None:
    """Write a file, creating its parent directories."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


if __name__ == "__main__":
    main()
