# Writers wait while making room is behind. See room.pyx.
from libc.stdint cimport int64_t, uint32_t

from node.engine.requests.call cimport Call
from node.engine.requests.engine cimport Engine
from node.engine.requests.registry cimport Command

# Call it after a step of making room. 1: the command must stay in the input, and its session is resumed later.
cdef bint waits_for_room(Call call, Command command, uint32_t flags) except -1
# Whether a write without FLAG_DENYOOM must be refused, where nothing more can be freed.
cdef bint overdraws(Call call, Command command, int64_t used_bytes, int64_t limit_bytes) noexcept
cdef bint overdraws_node(Call call, Command command) except -1  # the same for the node's limit; 0 while memory can be freed
cdef int serve_waiting_writers(Engine engine) except -1  # the pump calls it in each turn while some wait
cdef void end_overdue_slice(Call call) noexcept  # after long work, because no clock is read between brief commands
