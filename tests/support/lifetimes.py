"""A model of "Which value wins" in docs/operate/settings.md, for the walks that hold the launcher to it."""

from deploy.spec.facts import Occasion
from deploy.spec.precedence import Event, Source, lifetimes
from deploy.spec.settings import USER


class Model:
    """The value of each source, which lasts until an event of the table. None stands for no value.

    Args:
        preset: the values of keys without a source.
        has_members: False for memcached nodes, which store nothing.
    """

    def __init__(self, keys, preset, *, hides_cluster, has_members=True):
        self.keys = keys
        self.preset = preset
        self.has_members = has_members
        self.ends = lifetimes(hides_cluster=hides_cluster)
        self.configured = {}  # by key: the source and the value
        self.commanded = {}
        self.lines = {}  # as last read or written
        self.written = set()  # the parameters whose line no start or restart has read yet

    def value_of(self, key):
        return self.commanded.get(key, self.configured_value(key))

    def configured_value(self, key):
        return self.configured.get(key, (None, self.preset.get(key)))[1]

    def run(self, occasion, lines, typed):
        """A start or restart. `lines`: None if it does not read the file."""
        if lines is not None or occasion is Occasion.START:
            self.configured |= {key: (Source.LINE, self.lines[key]) for key in self.written}
            self.written.clear()
        self.written -= typed.keys()
        if not self.has_members:
            self.commanded.clear()

        for key in self.keys:
            before = self.configured_value(key)
            self._follow(key, occasion, lines, typed)
            if key.startswith(USER) and self.configured_value(key) != before:
                self.commanded.pop(key, None)  # in any cluster, an edited user replaces the stored one
        self.lines = self.lines if lines is None else dict(lines)

    def _follow(self, key, occasion, lines, typed):
        if occasion is Occasion.START:
            self._happen(key, Event.STOP)

        if key in typed:
            self._happen(key, Event.OPTION)
            self.configured[key] = Source.OPTION, typed[key]
        elif lines is not None and (key in lines or key in self.lines):
            is_same = lines.get(key) == self.lines.get(key)
            self._happen(key, Event.READ if is_same else Event.EDIT if key in lines else Event.DELETE)
            if key in lines:
                self.configured.setdefault(key, (Source.LINE, lines[key]))

    def _happen(self, key, event):
        if key in self.configured and event in self.ends[self.configured[key][0]]:
            del self.configured[key]
        if event in self.ends[Source.COMMAND]:
            self.commanded.pop(key, None)

    def write(self, key):
        """A drop-in puts the present value into its file."""
        if (value := self.value_of(key)) is None:
            self.lines.pop(key, None)
            self.configured.pop(key, None)
            return

        self.lines[key] = value
        if key.startswith(USER):
            self.configured[key] = Source.LINE, value
        else:
            self.written.add(key)
