"""The stages that build a deployment (image, create, install, setup); each is idempotent."""
