"""The commands of the manual's page on security, for tests and benchmarks that need certificates."""

import re
import subprocess
from pathlib import Path

from cluster import ROOT


def blocks(language: str, name: str = "security") -> list[str]:
    page = next(Path(ROOT).glob(f"src/docs/*/{name}.md")).read_text()
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.S | re.M)


def certificates(directory: str, host: str = "127.0.0.1") -> dict[str, str]:
    """Writes CAs, certificates and keys. Returns the settings of a server that uses them."""
    script = blocks("sh")[0].replace("IP:127.0.0.1", f"IP:127.0.0.1,IP:{host}")
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True, capture_output=True)
    files = re.findall(r'^(\S+-file) = "(.*)"', blocks("sh")[1], re.M)
    return {setting: f"{directory}/{name}" for setting, name in files}
