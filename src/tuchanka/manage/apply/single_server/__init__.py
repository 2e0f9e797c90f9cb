"""Makes a single server the primary of a new cluster (``data_from``), and hands it back.

No module here, and no caller, renames or deletes anything in that server's data directory.
"""
