"""The former place of ``base.findings``, until its last importer has moved."""

from tuchanka.base.findings import Finding
from tuchanka.cluster.health import list_service_findings

__all__ = ["Finding", "list_service_findings"]
