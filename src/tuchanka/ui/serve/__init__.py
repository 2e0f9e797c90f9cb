"""The live page: what is watched for it, what it shows, and its web server."""
