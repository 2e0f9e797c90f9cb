"""The steps of ``apply``: a class for each, derived from ``base.Step``. ``ordering`` puts them in order."""
