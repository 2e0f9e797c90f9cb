"""The live page of ``tuchanka serve``: its data sources, views and web server."""
