"""The states of spaces, as the store and the gateway have them.

A space that isn't live has a *state key*, its prefix behind the gateway's own space, with one of these values:


    def note(self, space: bytes, state: bytes | None, at_us: int) -> None:
        """Note a state that was committed at a time, and has no maker; None: the space is live."""
        if state is None:
            self.states.pop(space, None)
            self._made_us[space] = at_us
            return
        self.states[space] = state
        self._made_us.pop(space, None)
        if len(space) < SPACE_BYTES:
            self._made_us = {
                each: made_us for each, made_us in self._made_us.items() if not each.startswith(space)
            }
        if state == BUILDING:
            self.orphans.append(space)
        else:
            heappush(self._ended[state], (at_us, space))
        self._on_garbage()

    def take_ended(self, state: bytes, before_us: int, most: int) -> dict[bytes, int]:
        """Hand the cleaner spaces that got a state before a time, each with that state's time."""
        ended = self._ended[state]
        taken: dict[bytes, int] = {}
        while ended and ended[0][0] < before_us and len(taken) < most:
            at_us, space = heappop(ended)
            taken[space] = at_us
        return taken
