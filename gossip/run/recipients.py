"""Chooses which processes of the application get a signal. Pure.

Normally that is only the process that the parent started: a master such as nginx or gunicorn stops its
workers itself. A shell does not pass signals on, unless a script has a trap for them. So under a shell-form
CMD, or under a script without ``exec``, the signal goes to the commands that the shell has started.
"""

from gossip.system.signals import signal

SHELLS = frozenset(("sh", "ash", "bash", "dash", "hush", "ksh", "mksh", "zsh"))


class Process:
    """One process, as /proc describes it.

    `caught` and `ignored` have bit N - 1 set if the process has a handler for signal N, or ignores it.
    `input_pipe` and `output_pipe` name the pipes on its standard input and output, or are "". They are None
    if the kernel hides them, as it does after a process has changed its own user.
    """

    def __init__(
        self,
        pid: int,
        parent: int,
        arguments: list[str],
        caught: int = 0,
        ignored: int = 0,
        input_pipe: str | None = "",
        output_pipe: str | None = "",
        session: int = 0,
    ) -> None:
        self.pid = pid
        self.parent = parent
        self.arguments = arguments
        self.caught = caught
        self.ignored = ignored
        self.input_pipe = input_pipe
        self.output_pipe = output_pipe
        self.session = session

    @property
    def program(self) -> str:
        """The program's name. For a script, that is the script's interpreter."""
        names = [argument.rpartition("/")[2].removeprefix("-") for argument in self.arguments[:2]]
        if names[:1] == ["busybox"]:
            del names[0]
        return names[0] if names else ""

    @property
    def is_shell(self) -> bool:
        """Whether the process is a shell."""
        return self.program in SHELLS

    def has_trap(self, number: int) -> bool:
        """Return whether this shell has a trap for a signal. Shells catch SIGINT even without a trap."""
        return number != signal.SIGINT and bool(self.caught >> (number - 1) & 1)

    def ignores(self, number: int) -> bool:
        """Return whether the process ignores a signal."""
        return bool(self.ignored >> (number - 1) & 1)


class Recipients:
    """The processes that get the signal `number`, which is meant for the process `pid`.

    Attributes:
        programs: The processes that get the signal.
        shells: The shells between `pid` and `programs`, outermost first, each with the signal that ends it.
            A stop must end them, or they would go on to their next command.
        background: Commands of those shells that ignore the signal, as ``COMMAND &`` ignores SIGINT and
            SIGQUIT. A stop sends them SIGTERM when the `programs` have exited.
        filters: The later commands of a pipeline, such as ``tee``. They exit when their input ends, and a
            signal would break the server's output while it finishes its requests.
    """

    def __init__(self, processes: list[Process], pid: int, number: int) -> None:
        self.programs: list[int] = []
        self.shells: list[tuple[int, int]] = []
        self.background: list[int] = []
        self.filters: list[int] = []
        self._processes = processes
        self._number = number
        process = next((process for process in processes if process.pid == pid), None)
        self._add(process or Process(pid, 0, []))

    def _add(self, process: Process) -> None:
        children = [child for child in self._processes if child.parent == process.pid]
        if not children or not process.is_shell or process.has_trap(self._number):
            self.programs.append(process.pid)
            return
        # A shell may survive other signals, or dump core on them.
        ending = self._number if process.has_trap(signal.SIGTERM) else signal.SIGTERM
        self.shells.append((process.pid, ending))
        for child in children:
            if _is_filter(child, process, children):
                self.filters.append(child.pid)
            elif child.ignores(self._number) and not child.is_shell:
                self.background.append(child.pid)
            else:
                self._add(child)


def _is_filter(command: Process, shell: Process, commands: list[Process]) -> bool:
    """Return whether `command` reads the output of another of the `commands` that `shell` has started."""
    if not command.input_pipe or command.input_pipe == shell.input_pipe:
        return False
    return any(other.output_pipe in (command.input_pipe, None) for other in commands)
