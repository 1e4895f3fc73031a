"""Where a full sync puts its snapshot."""

import pytest

from node.replication.second_copy import Place, SecondCopy


@pytest.mark.parametrize(
    ("known", "place"),
    [
        (SecondCopy(fits_memory=True), Place.MEMORY),
        (SecondCopy(fits_memory=False), Place.FILE),
        (SecondCopy(fits_memory=None), Place.FILE),
        (SecondCopy(fits_memory=True, fits_tier=False), Place.FILE),
        (SecondCopy(fits_memory=True, memory_failed=True), Place.FILE),
        (SecondCopy(fits_memory=False, file_failed=True), Place.INSTEAD),
        (SecondCopy("disabled", fits_memory=True), Place.FILE),
        (SecondCopy("disabled", fits_memory=True, file_failed=True), Place.MEMORY),
        (SecondCopy("on-empty-db", fits_memory=True), Place.FILE),
        (SecondCopy("swapdb", fits_memory=False, memory_failed=True), Place.MEMORY),
        (SecondCopy("flush-before-load", fits_memory=True), Place.INSTEAD),
    ],
)
def test_a_whole_copy_is_given_up_only_on_request_or_without_any_room(known, place):
    assert known.place(has_copy=True, has_keys=True, from_grapevine=True) is place


@pytest.mark.parametrize("mode", ["auto", "on-empty-db", "swapdb", "disabled"])
def test_without_keys_only_disabled_uses_a_file(mode):
    places = [
        SecondCopy(mode).place(has_copy=has_copy, has_keys=False, from_grapevine=True)
        for has_copy in (False, True)
    ]
    assert places == ([Place.FILE] * 2 if mode == "disabled" else [Place.INSTEAD, Place.MEMORY])


@pytest.mark.parametrize(("fits", "place"), [(None, Place.MEMORY), (False, Place.FILE)])
def test_the_data_of_another_kind_of_server_is_tried_in_memory_unless_it_does_not_fit(fits, place):
    assert SecondCopy(fits_memory=fits).place(has_copy=True, has_keys=True, from_grapevine=False) is place
