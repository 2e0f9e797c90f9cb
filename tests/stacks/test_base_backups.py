"""How far a copy is that a stack makes itself, as its primary reports it."""

from tuchanka.stacks.common.copies import find_base_backups


def test_a_base_backup_belongs_to_the_node_that_receives_it():
    sent = {"address": "10.0.0.2", "done": 100 << 20, "total": 1 << 30, "elapsed": 10}
    answers = [{"shop": {"base_backups": [sent, {**sent, "address": None}]}}, {"shop": {"base_backups": None}}]
    (state,) = find_base_backups(answers, "10.0.0.2")
    assert str(state) == "copy of shop: 100.0 MiB of 1.0 GiB, 10.0 MiB/s, 92 s left"
    assert find_base_backups(answers, "10.0.0.1") == ()
