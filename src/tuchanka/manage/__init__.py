"""Operations on deployments: install, apply, switchover, restore, move, upgrade and adopt."""
