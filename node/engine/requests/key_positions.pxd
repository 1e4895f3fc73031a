# Finds the keys among a command's arguments, from its row of the command table.
#
# The keys of most commands form one run, which costs no Python object. The others need the row's own function.
from libc.stdint cimport int64_t

from node.engine.memory.span cimport Span, span_bytes, span_to_int64
from node.engine.requests.registry cimport FLAG_MOVABLEKEYS, Command

# The keys are argv[first], argv[first + step] and so on, up to argv[last]. Without keys, first is 0 and last is -1.
cdef struct KeyPositions:
    int first
    int last
    int step


# Fills in `keys` and returns True, if the keys form one run. Otherwise `listed_keys` finds them. A malformed count means no keys.
cdef inline bint find_keys(Command command, const Span *argv, int argc, KeyPositions *keys) except -1:
    cdef int count_index = -command.key_step  # if positive, this argument is the number of keys, and the keys follow it
    cdef int64_t count = 0
    keys.first, keys.last, keys.step = 0, -1, 1
    if count_index <= 0 and command.flags & FLAG_MOVABLEKEYS and command.get_keys is not None:
        runs = command.spec.key_specs
        if len(runs) != 1 or not runs[0].counted:
            return False
        count_index, keys.step = runs[0].begin, runs[0].step
    if count_index > 0:
        if count_index < argc and span_to_int64(argv[count_index], &count) and 1 <= count <= (argc - count_index - 1) // keys.step:
            keys.first = count_index + 1
            keys.last = keys.first + (<int> count - 1) * keys.step
    elif 0 < command.first_key < argc:
        keys.first = command.first_key
        keys.last = min(command.last_key if command.last_key >= 0 else argc + command.last_key, argc - 1)
        keys.step = command.key_step
    return True


# The positions of all keys, for any command.
cdef inline list listed_keys(Command command, const Span *argv, int argc):
    cdef KeyPositions keys
    cdef int index
    cdef list words = [], found = []
    if find_keys(command, argv, argc, &keys):
        return list(range(keys.first, keys.last + 1, keys.step))
    for index in range(argc):
        words.append(span_bytes(argv[index]))
    for index in command.get_keys(words):
        if 0 < index < argc:
            found.append(index)
    return found
