import pytest

from tuchanka.base.sizes import size


@pytest.mark.parametrize(
    ("number", "words"),
    [(0, "0 B"), (1023, "1023 B"), (1 << 20, "1.0 MiB"), (5 * 10**9, "4.7 GiB"), (1 << 50, "1024.0 TiB")],
)
def test_a_number_of_bytes_in_words(number: int, words: str):
    assert size(number) == words
