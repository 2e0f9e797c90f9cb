"""The program that answers a load balancer's HTTP checks on a node, with Patroni's paths and status codes."""
