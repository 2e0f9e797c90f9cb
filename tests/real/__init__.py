import os

os.environ["TUCHANKA_FRESH"] = "1"  # what status finds must not depend on the load of the host
