from tests.postgres_user import enterable_directory

__all__ = ["enterable_directory"]
