"""The last release's images, and the site of its README."""

import shutil
from pathlib import Path

from tests.e2e.containers.engine import Images
from tests.e2e.containers.readme_site import AGENT_LINES
from tests.support.releases import LAST_README_SITE, LAST_RELEASE, extract


def build_released(images: Images, folder: Path, *targets: str) -> str:
    """Unpack the last release into `folder`, build its images, and return the prefix of their names."""
    extract(LAST_RELEASE, folder)
    prefix = f"{images.prefix}-{LAST_RELEASE}"
    for target in targets:
        images.build(
            target, tag=f"{prefix}-{target}", file=f"{folder}/images/Dockerfile", context=str(folder)
        )
    return prefix


def use_released_readme(folder: Path) -> None:
    """Replace the files of today's README in `folder` with the last release's."""
    shutil.rmtree(folder / "lb")
    shutil.copytree(LAST_README_SITE, folder, dirs_exist_ok=True)
    dockerfile = folder / "Dockerfile"
    released_lines = (LAST_README_SITE / "Dockerfile.lines").read_text()
    dockerfile.write_text(dockerfile.read_text().replace(AGENT_LINES, released_lines))
