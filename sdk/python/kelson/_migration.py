"""Kept values whose form has changed from one version of a scheduler to the next."""

from ._codec import Refused
from ._framework import Spec
from ._work import Change, View

# The name under which the form of a workload's values is kept beside them.
_FORM = "#form"


def migrate(spec: Spec, change: Change) -> None:
    """Has what is kept of a workload brought to the form of this version."""
    found, own = change.kept(_FORM, int) or 0, spec.KEPT_FORM
    if found > own:
        raise _other_form(found, own)
    if found < own:
        if change.seat._keys(change._key("")):
            spec.migrate(change, found)
        change.keep(_FORM, own)


def check_form(spec: Spec, view: View) -> None:
    """Refuses to read what no turn has migrated yet."""
    found = view.kept(_FORM, int) or 0
    if found != spec.KEPT_FORM and view.seat._keys(view._key("")):
        raise _other_form(found, spec.KEPT_FORM)


def _other_form(found: int, own: int) -> Refused:
    return Refused(f"what is kept of it has form {found}, and this version reads form {own}")
