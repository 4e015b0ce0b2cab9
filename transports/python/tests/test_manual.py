import importlib.metadata
import re
import subprocess
import sys
from pathlib import Path

import pytest

import twinmesh
from harness import ROOT, WAIT_SECONDS, Cluster


def test_the_installed_package_is_tested() -> None:
    assert not Path(twinmesh.__file__).is_relative_to(ROOT / "transports")
    assert Path(twinmesh.__file__).with_name("py.typed").exists()


def test_the_package_has_its_version_and_a_description() -> None:
    metadata = importlib.metadata.metadata("twinmesh")
    assert twinmesh.__version__ == metadata["Version"]
    assert metadata["Summary"] and "AsyncClient" in metadata.json["description"]


@pytest.mark.usefixtures("agent")
def test_the_manuals_examples_run(cluster: Cluster, tmp_path: Path) -> None:
    device, *back_office = re.findall(r"```python\n(.*?)```", (ROOT / "docs/python.md").read_text(), re.DOTALL)
    env = cluster.env | {"TWIN_AGENT_SOCKET": str(cluster.folder / "box/agent.sock")}
    (tmp_path / "spring.mp4").write_bytes(b"video")
    with subprocess.Popen([sys.executable, "-c", device], env=env) as label:
        try:
            subprocess.run([sys.executable, "-c", "".join(back_office)], env=env, cwd=tmp_path, check=True, timeout=WAIT_SECONDS)
            assert label.poll() is None
        finally:
            label.kill()
    assert (tmp_path / "copy.mp4").read_bytes() == b"video"
