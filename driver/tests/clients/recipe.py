"""The commands of the manual's pages, and certificates for tests and benchmarks."""

import re
import subprocess
from pathlib import Path

from cluster import ROOT

REHEARSALS = Path(ROOT, "driver/tests/rehearsals")
CERTIFICATES = (REHEARSALS / "certificates.sh").read_text()


def blocks(language: str, name: str = "security") -> list[str]:
    page = next(Path(ROOT).glob(f"src/docs/*/{name}.md")).read_text()
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.S | re.M)


def rehearsal(name: str) -> str:
    """The shell commands of a page. If REHEARSALS has a script for the page, they replace its lines `# NEXT BLOCK`."""
    commands, script = blocks("sh", name), REHEARSALS / f"{name}.sh"
    if not script.exists():
        return "".join(commands)
    parts = script.read_text().split("# NEXT BLOCK\n")
    return "".join(part + block for part, block in zip(parts, [*commands, ""], strict=True))


def certificates(directory: str, host: str = "127.0.0.1") -> dict[str, str]:
    """Writes CAs, certificates and keys. Returns the settings of a server that uses them."""
    script = CERTIFICATES.replace("IP:127.0.0.1", f"IP:127.0.0.1,IP:{host}")
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True, capture_output=True)
    files = re.findall(r'^(\S+-file) = "(.*)"', rehearsal("security"), re.M)
    return {setting: f"{directory}/{name}" for setting, name in files}
