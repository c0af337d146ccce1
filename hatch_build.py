"""Writes the version into each package that is built: an installed program has no repository to ask."""

import runpy
from pathlib import Path
from tempfile import NamedTemporaryFile

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class VersionHook(BuildHookInterface):
    """Adds `gossip/version.txt`; an editable install reads the repository itself."""

    def initialize(self, version: str, build_data: dict) -> None:
        """Add the file, and say so if the version cannot tell which build is newer."""
        module = runpy.run_path(str(Path(self.root) / "gossip" / "version.py"))
        built = self.metadata.version
        if built.startswith(f"{module['RELEASE']}+0."):
            self.app.display_warning(
                f"This build is called {built}, which sorts before all numbered builds: counting the commits "
                "takes git and a whole clone (git fetch --unshallow)."
            )
        if version == "editable":
            return
        with NamedTemporaryFile("w", suffix=".txt", delete=False) as file:
            file.write(built)
        self._file = Path(file.name)
        build_data["force_include"][file.name] = f"gossip/{module['VERSION_FILE']}"

    def finalize(self, version: str, build_data: dict, artifact_path: str) -> None:
        """Remove what only the build needed."""
        if hasattr(self, "_file"):
            self._file.unlink()
