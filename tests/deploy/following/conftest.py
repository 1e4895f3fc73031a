"""`grapevine follow`, run in the test's process."""

import pytest

from deploy.cli import main


@pytest.fixture
def follow(capsys):
    def run(port, *words, status=0):
        code = main(["follow", "--port", str(port), *words])
        said = "".join(capsys.readouterr())
        assert code == status, said
        return said

    return run
