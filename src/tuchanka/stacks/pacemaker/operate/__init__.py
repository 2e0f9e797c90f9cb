"""Operations on a Pacemaker cluster: setup, start and stop, switchover, fencing and membership."""
