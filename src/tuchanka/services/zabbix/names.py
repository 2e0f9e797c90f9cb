"""What server, agents and the program between them have in common. Pure."""

ZABBIX = "zabbix"
"""What a machine runs that has the server."""
FOLDER = "/etc/tuchanka/zabbix"
PORT = 8443
"""Where the frontend and its API are, by TLS."""
AGENT_PORT, SERVER_PORT = 10050, 10051
DATABASE_PORT, COLLECTOR_PORT = 5432, 9750
LOOK = "tuchanka.look"
"""The item by which an agent tells how its machine and the cluster look from there."""
IDENTITY = "tuchanka"
PSK = f"{FOLDER}/agent.psk"
SERVICES = "services"
"""The section of a look in which a machine says what is wrong with its services."""


def jobs_section(instance: str) -> str:
    """Return the name of the section with the jobs of an instance."""
    return f"jobs {instance}"
