"""Monitoring with Zabbix: a lab's Zabbix server with its frontend, and the agent of each machine."""
