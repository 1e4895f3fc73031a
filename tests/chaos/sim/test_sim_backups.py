"""chaos/sim/backups.py: what a restored backup may lack."""

from __future__ import annotations

from typing import Any

import pytest

from chaos.sim import backups
from chaos.sim.run import options_of, run


@pytest.mark.extended
def test_a_restore_that_omits_the_owners_keys_of_an_avoided_slot_is_found(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    restore, restored = backups.SimulatedBackup._restore, backups._restored
    omitted: set[bytes] = set()

    def note_avoided(backup: backups.SimulatedBackup) -> None:
        omitted.clear()
        omitted.update(key.name for key in backup._keys if key.slot in backup._avoided)
        restore(backup)

    def without_avoided(*arguments: Any) -> list[Any]:
        shards = restored(*arguments)
        for keyspace in shards:
            for name in omitted:
                keyspace.delete(0, name)
        return shards

    monkeypatch.setattr(backups.SimulatedBackup, "_restore", note_avoided)
    monkeypatch.setattr(backups, "_restored", without_avoided)
    violations = (run(options_of("called-off", seed), seed).violation for seed in range(1, 11))
    assert any(each.startswith("kept") and "a restored backup" in each for each in violations)
