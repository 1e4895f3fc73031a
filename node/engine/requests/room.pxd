# Writers wait while making room is behind. See room.pyx.
from libc.stdint cimport uint32_t

from node.engine.requests.call cimport Call
from node.engine.requests.engine cimport Engine
from node.engine.requests.registry cimport Command

# Call it after a step of making room. 1: the command must stay in the input, and its session is resumed later.
cdef bint waits_for_room(Call call, Command command, uint32_t flags) except -1
cdef int serve_waiting_writers(Engine engine) except -1  # the pump calls it in each turn while some wait
cdef void end_overdue_slice(Call call) noexcept  # after long work, because no clock is read between brief commands
