"""Build the part of /opt/gossip that does not depend on gossip's sources. images/Dockerfile runs this script.

    bin/        the static launcher, under the name of each program
    lib/        the Python libraries of images/requirements.lock; the Dockerfile adds gossip and lb
    runtime/    Debian's Python, its standard library, and the shared libraries that all of these load
    licences/   the versions and licences of the Debian packages in bin/ and runtime/

The interpreter names the bundled dynamic loader and library directory, so it loads only NSS modules from the
image. Its RPATH, unlike a RUNPATH, also applies to extension modules and to `dlopen`.

With ``--only-libraries``, the script builds lib/ for the HAProxy image, which has its own Python. Only that
image gets the ACME client's libraries.
"""

import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from tempfile import TemporaryDirectory

import bytecode
from pruning import ACME_LIBRARIES, UNUSED, UNUSED_IN_CONTAINERS

HERE = Path(__file__).parent
PREFIX = Path("/opt/gossip")
LIBRARIES, RUNTIME, LICENCES = PREFIX / "lib", PREFIX / "runtime", PREFIX / "licences"
STANDARD_LIBRARY, SHARED_LIBRARIES = RUNTIME / "python", RUNTIME / "lib"
INTERPRETER = RUNTIME / "gossip-runtime"
"""The name has no "python", so that an application's ``pkill python`` does not find the agent."""
SYSTEM_INTERPRETER = Path(sys.executable).resolve()
SYSTEM_STANDARD_LIBRARY = Path(sysconfig.get_path("stdlib"))
IGNORE_UNUSED = shutil.ignore_patterns(*UNUSED, *UNUSED_IN_CONTAINERS)
OTHER_PROGRAMS = ("gossip-lb", "init", "healthcheck")
LICENCE_TEXTS = ("Apache-2.0", "GPL-2", "GPL-3", "LGPL-2.1")
"""The texts in /usr/share/common-licenses to which the packages' copyright files refer."""


def main() -> None:
    """Build the directory from scratch."""
    if "--only-libraries" in sys.argv:
        install_libraries()
    else:
        install_libraries(without=ACME_LIBRARIES)
        install_runtime()
    run("chmod", "-R", "u=rwX,go=rX", PREFIX)


def install_runtime() -> None:
    """Install everything that makes the directory independent of the image."""
    install_python()
    system_libraries = install_shared_libraries()
    install_launcher()
    add_licences([SYSTEM_INTERPRETER, SYSTEM_STANDARD_LIBRARY / "os.py", *system_libraries])
    # Users may overwrite timeout-kill, or mount a file over it in a read-only volume.
    (PREFIX / "s6/app").mkdir(parents=True)
    (PREFIX / "s6/app/timeout-kill").write_text("1400\n")


def run(*command: str | Path, directory: str | None = None) -> str:
    """Run a command and return its standard output."""
    return subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, text=True, check=True).stdout  # noqa: S603


def install_libraries(without: tuple[str, ...] = ()) -> None:
    """Install the Python libraries as bytecode without sources. `without` has patterns of top-level names."""
    with TemporaryDirectory() as downloaded:
        options = ("--no-cache-dir", "--no-compile", "--only-binary=:all:", "--require-hashes")
        locked = HERE / "requirements.lock"
        run(sys.executable, "-m", "pip", "install", *options, "--target", downloaded, "-r", locked)
        run("rm", "-rf", *(path for pattern in without for path in Path(downloaded).glob(pattern)))
        shutil.copytree(downloaded, LIBRARIES, ignore=IGNORE_UNUSED)
    bytecode.compile_directory(LIBRARIES, bytecode.replace_with_bytecode)
    run("strip", "--strip-unneeded", *LIBRARIES.rglob("*.so"))


def install_python() -> None:
    """Install the interpreter, and its standard library as bytecode without sources."""
    shutil.copytree(SYSTEM_STANDARD_LIBRARY, STANDARD_LIBRARY, ignore=IGNORE_UNUSED)
    bytecode.compile_directory(STANDARD_LIBRARY, bytecode.replace_with_bytecode)
    shutil.copy(SYSTEM_INTERPRETER, INTERPRETER)
    # This file replaces Python's search for its modules.
    search_path = (STANDARD_LIBRARY, STANDARD_LIBRARY / "lib-dynload", LIBRARIES)
    INTERPRETER.with_suffix("._pth").write_text("".join(f"{directory}\n" for directory in search_path))


def install_shared_libraries() -> set[Path]:
    """Copy the system's libraries that the interpreter and the extension modules load, and return them."""
    listing = run("ldd", INTERPRETER, *PREFIX.rglob("*.so"))
    if "not found" in listing:
        raise SystemExit(f"a shared library is missing:\n{listing}")
    needed = {Path(path) for path in re.findall(r"(/\S+) \(0x", listing)}
    needed = {path for path in needed if not path.is_relative_to(PREFIX)}
    # Trio loads libpthread if the image has ldconfig, and otherwise "libc.so", which may be musl's.
    libc = next(path for path in needed if path.name == "libc.so.6")
    needed.add(libc.with_name("libpthread.so.0"))
    SHARED_LIBRARIES.mkdir()
    for path in needed:
        shutil.copy(path, SHARED_LIBRARIES)
    (SHARED_LIBRARIES / "libc.so").symlink_to(libc.name)
    loader = SHARED_LIBRARIES / Path(run("patchelf", "--print-interpreter", INTERPRETER).strip()).name
    run(
        "patchelf", "--set-interpreter", loader, "--force-rpath", "--set-rpath", SHARED_LIBRARIES, INTERPRETER
    )
    return needed


def install_launcher() -> None:
    """Compile the launcher, and link each program's name to it."""
    launcher = PREFIX / "bin/gossip"
    launcher.parent.mkdir()
    run("gcc", "-static", "-Os", "-s", "-Wall", "-Werror", "-o", launcher, HERE / "launcher.c")
    for name in OTHER_PROGRAMS:
        launcher.with_name(name).symlink_to(launcher.name)


def add_licences(system_files: list[Path]) -> None:
    """Write the versions and licences of the Debian packages that own `system_files`.

    The packages are downloaded again, because a base image may have removed /usr/share/doc.
    """
    # dpkg knows some files under /lib, and others under /usr/lib.
    patterns = [f"*/{path.parent.name}/{path.name}" for path in map(Path.resolve, system_files)]
    packages = {line.partition(":")[0] for line in run("dpkg-query", "--search", *patterns).splitlines()}
    LICENCES.mkdir()
    (LICENCES / "versions.txt").write_text(run("dpkg-query", "--show", *sorted(packages)))
    # The copyright file of libstdc++ and libgcc is in GCC's base package.
    packages -= {"libstdc++6", "libgcc-s1"}
    packages.add(f"gcc-{run('gcc', '-dumpversion').strip()}-base")
    with TemporaryDirectory() as work:
        run("apt-get", "-qq", "-o", "APT::Sandbox::User=root", "download", *packages, directory=work)
        for archive in list(Path(work).glob("*.deb")):
            run("dpkg-deb", "--extract", archive, work)
        for package in packages:
            shutil.copy(Path(work, "usr/share/doc", package, "copyright"), LICENCES / f"{package}.copyright")
    for name in LICENCE_TEXTS:
        shutil.copy(Path("/usr/share/common-licenses", name), LICENCES)


if __name__ == "__main__":
    main()
