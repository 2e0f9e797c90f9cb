import subprocess
from pathlib import Path

from tests.conftest import ROOT
from tuchanka.base.certificates import list_certificates, share_certificate
from tuchanka.cluster.deployment import authorities
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import authority, certificate_files, forget_certificates
from tuchanka.services.base import TLS_CERTIFICATE
from tuchanka.topology.load import load

TOPOLOGY = load(ROOT / "tests/servers.toml")


def test_both_authorities_are_valid_until_the_last_step_and_each_step_can_be_repeated(tmp_path: Path):
    folder = StateFolder(tmp_path)
    file = authority(folder, TOPOLOGY)
    first, key = file.read_text(), file.with_suffix(".key").read_text()

    def certify() -> str:
        forget_certificates(folder, ["pg1"])
        return certificate_files(folder, TOPOLOGY, TOPOLOGY.machine("pg1"))[TLS_CERTIFICATE].content

    def is_valid(certificate: str) -> bool:
        argv = ["openssl", "verify", "-CAfile", file]
        return not subprocess.run(argv, input=certificate, text=True, capture_output=True, check=False).returncode

    made = [certify()]
    for step in (authorities.add_next_authorities, authorities.sign_with_next_authorities):
        step(folder, TOPOLOGY)
        step(folder, TOPOLOGY)
        made.append(certify())
        assert (len(list_certificates(file.read_text())), all(map(is_valid, made))) == (2, True)
    for _ in range(2):
        authorities.retire_former_authorities(folder, TOPOLOGY)
        assert [*map(is_valid, made)] == [False, False, True]
    assert not authorities.has_two_authorities(folder, TOPOLOGY)
    assert share_certificate(first, authorities.read_all_authorities(folder, TOPOLOGY))
    assert key not in [path.read_text() for path in tmp_path.rglob("*") if path.is_file()]
