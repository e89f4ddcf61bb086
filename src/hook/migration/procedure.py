"""Runs the steps with which a unit converts its own machine."""

from __future__ import annotations

import logging
from collections.abc import Callable

import errors
from hook.migration import keeper_inputs, machine_state, options
from relations.peer.relation import Peers
from tls import csr
from values.options import Raw

log = logging.getLogger(__name__)


def convert_machine(
    peers: Peers,
    given: Raw,
    is_signed: Callable[[csr.SigningRequest], bool],
    key_type: Callable[[], str],
) -> None:
    """Run every step. A step that fails is logged, and runs again at the next refresh.

    Args:
        peers: the peer relation.
        given: the output of `config-get`.
        is_signed: returns whether the external CA has signed a request.
        key_type: returns the value of `certificate-key-type`.
    """
    _attempt(lambda: options.convert_options(peers, given))  # The next step removes its evidence.
    _attempt(keeper_inputs.merge_keeper_files)
    _attempt(machine_state.record_listening_urls)
    _attempt(machine_state.excuse_earlier_defaults)
    _attempt(machine_state.remove_hiding_units)
    _attempt(lambda: machine_state.keep_signed_request(is_signed, key_type))


def _attempt(step: Callable[[], None]) -> None:
    try:
        step()
    except (errors.Error, OSError, ValueError) as error:
        log.warning("Cannot convert a file of the previous charm revision: %s", error)
