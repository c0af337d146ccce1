"""A Docker host on which an orchestrator can run without changing this machine.

Nomad and the kubelet manage the root cgroup, and the kubelet writes machine-wide sysctls. So a node has its
own cgroup namespace, and its /proc/sys is read-only except for the settings of its own network.
"""

import os
import shlex
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.containers.engine import ROOT, SHOWN_LOG_LINES, run
from tests.e2e.containers.rig import DockerHost, Namespaces

PROGRAMS = ROOT / ".peers/clusters/bin"
CNI_PLUGINS = ROOT / ".peers/clusters/lib/cni"
PATH = f"{PROGRAMS}:{os.environ['PATH']}"
PAUSE_IMAGE = "registry.example/pause:1"
CGROUPS = Path("/sys/fs/cgroup")
MEMORY_LIMIT = "6G"

# In a cgroup namespace, a new mount of a hierarchy shows only the namespace's subtree.
ISOLATION = """
    mount --bind /proc/sys/net /proc/sys/net
    mount --rbind /proc/sys /proc/sys
    mount -o remount,bind,ro /proc/sys
    hierarchies=$(grep ' /sys/fs/cgroup/' /proc/mounts)
    umount -R /sys
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while read -r _ path type options _; do
        mkdir $path
        mount -t $type -o $options cgroup $path
    done <<<"$hierarchies"
    mkdir -p {disk}
    mount --bind {disk} /var/lib
    mount -t tmpfs tmpfs /var/log
    mount --make-rshared /"""


def missing(*programs: str) -> str:
    """Return why a cluster of these programs cannot run on this machine, or "" if it can."""
    if not (CGROUPS / "memory/memory.limit_in_bytes").exists():
        return "needs cgroup v1, because the nodes' cgroup namespaces are not set up for v2"
    for program in (*programs, str(CNI_PLUGINS / "bridge")):
        if not shutil.which(program, path=PATH):
            return f"needs the program {program}: tests/README.md says how to install it"
    return ""


class Node(DockerHost):
    """One node of a cluster. Its settings and logs are in `folder`, and /var/lib survives a power cut."""

    @property
    def folder(self) -> Path:
        return self._folder

    @property
    def login(self) -> list[str]:
        return [*self._join_cgroups(), *self._enter("cgroup")]

    def _enter(self, *more: str) -> list[str]:
        enter = self._namespaces.enter("net", "mount", "uts", "pid", "ipc", *more)
        return [*enter, "env", "-i", f"PATH={PATH}", f"HOME={self.folder}"]

    def _cgroups(self) -> list[Path]:
        return [each / self.cgroup for each in CGROUPS.iterdir() if not each.is_symlink()]

    def _join_cgroups(self) -> list[str]:
        joins = "".join(f"echo $$ >{cgroup}/cgroup.procs; " for cgroup in self._cgroups())
        return ["sh", "-ec", f'{joins}exec "$@"', "-"]

    def _create_namespaces(self, setup: str) -> Namespaces:
        for cgroup in self._cgroups():
            cgroup.mkdir(exist_ok=True)
        for name in ("cpuset.cpus", "cpuset.mems"):
            (CGROUPS / "cpuset" / self.cgroup / name).write_text((CGROUPS / "cpuset" / name).read_text())
        (CGROUPS / "memory" / self.cgroup / "memory.limit_in_bytes").write_text(MEMORY_LIMIT)
        parent = [*self._join_cgroups(), *self._rig.switch.enter("mount"), "unshare", "--cgroup", "--ipc"]
        disk = self._rig.folder / "disks" / f"{self.name}-lib"
        return Namespaces(setup + ISOLATION.format(disk=disk), parent)

    def start(self, command: str, *, manages_cgroups: bool = False) -> None:
        """Start a daemon, which ends with the node.

        The node's whole cgroup gets the CPU share of one process, so a daemon joins it only if it must.
        """
        name = shlex.split(command)[0]
        script = shlex.quote(f"echo $$ >{name}.pid; exec {command} </dev/null >{name}.log 2>&1")
        prefix = self.login if manages_cgroups else self._enter()
        run([*prefix, "sh", "-ec", f"cd {self.folder}; setsid -f sh -c {script}"])

    def kill(self, program: str) -> None:
        """Kill the daemon that `start` has started with `program`."""
        self.sh(f"kill -KILL $(cat {self.folder}/{program}.pid)")

    @contextmanager
    def cpu_limit(self, cores: float) -> Iterator[None]:
        """Let the node's containers, their runtime and the orchestrator's agent share this many cores."""
        cgroup = CGROUPS / "cpu" / self.cgroup
        period = int((cgroup / "cpu.cfs_period_us").read_text())
        (cgroup / "cpu.cfs_quota_us").write_text(str(round(cores * period)))
        try:
            yield
        finally:
            (cgroup / "cpu.cfs_quota_us").write_text("-1")

    def build_pause_image(self) -> None:
        self.sh(f"""
            cd {self.folder}
            gcc -static -o pause {Path(__file__).with_name("pause.c")}
            tar -c pause | docker import -c 'ENTRYPOINT ["/pause"]' - {PAUSE_IMAGE}""")

    def show_logs(self) -> None:
        super().show_logs()
        for log in (
            *self.folder.glob("*.log"),
            *Path(f"/proc/{self.pid}/root/var").glob("log/pods/*/*/*.log"),
        ):
            lines = log.read_text(errors="replace").splitlines()[-SHOWN_LOG_LINES:]
            sys.stdout.write("\n".join([f"--- {log} on {self.name}", *lines, ""]))
