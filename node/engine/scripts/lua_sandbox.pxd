# The sandboxed interpreter: limits on memory and time, and the globals that scripts can see.
from libc.signal cimport sig_atomic_t
from libc.stdint cimport uint8_t, uint64_t

from node.engine.scripts.lua cimport lua_CFunction, lua_State

cdef enum:
    SOURCE_BYTES = 64

# A growable buffer. The interpreter owns it, so it does not leak when a Lua error unwinds the function that writes it.
cdef struct Text:
    uint8_t *at  # owned
    size_t used_bytes
    size_t room_bytes

# The settings of cjson. Each script starts with Redis's defaults.
cdef struct JsonRules:
    int digits  # precision of encoded numbers
    int encode_depth_max
    int decode_depth_max
    int sparse_ratio
    int sparse_safe
    bint sparse_convert
    int encode_invalid  # for NaN and infinity: 0 raises an error, 1 writes them as they are, 2 writes null
    bint decode_invalid
    bint marks_arrays  # decoded arrays get a metatable, so that empty ones are encoded as arrays again

# The state of one interpreter. It is the allocator's user data, so machine_of can find it from any lua_State.
cdef struct Machine:
    lua_State *L  # owned
    lua_State *current  # the coroutine that runs, or L
    void *owner  # borrowed: the Job of the Scripts object that uses this interpreter
    size_t used_bytes
    size_t limit_bytes
    size_t collect_bytes  # a script that grows beyond this collects its garbage
    bint collects  # it has, and does so at its next instruction
    int cycles_due  # collector cycles still needed to free all garbage
    bint cycle_watched  # a finalizer will count the end of the cycle
    bint unlimited  # suspends the memory limit for small allocations whose failure Lua could not recover from
    bint running  # between machine_begin and machine_end: the memory limit applies
    bint over_limit  # the script was killed for exceeding the memory limit
    bint killed  # the script must end: every instruction and every allocation raises an error
    uint64_t random  # the 48-bit state of math.random
    Text text  # the scratch buffer of the built-in libraries
    JsonRules json  # as the running script has set them
    # Time slicing: once ticks() reaches slice_end, `breathe` is called to let the rest of the process run.
    uint64_t (*ticks)() noexcept nogil  # NULL: the script runs without interruption
    uint64_t slice_end
    volatile sig_atomic_t due  # the timer or the allocator asks for machine_checkpoint
    int (*breathe)(Machine *machine) noexcept  # -1: Python has raised
    bint broke  # a Python exception is pending, so the pcall must return at once
    # The location of the error that ended the script.
    char source[SOURCE_BYTES]
    int line  # 0: unknown


cdef Machine *machine_of(lua_State *L) noexcept
# Call these around the pcall that compiles or runs a client's code. If `ticks` is set, they start and stop the timer (may raise OSError).
cdef int machine_begin(Machine *machine) except -1
cdef void machine_end(Machine *machine) noexcept
# Yields to the rest of the process if the slice is over. Raises a Lua error if the script was killed.
cdef int machine_checkpoint(Machine *machine, lua_State *L) noexcept
cdef void machine_switch(Machine *machine, lua_State *L) noexcept  # records that another coroutine runs now
cdef int machine_break(Machine *machine, lua_State *L) noexcept  # ends the script after a Python exception; does not return
cdef int machine_note_place(Machine *machine, lua_State *L) noexcept  # records the script's current source and line

# Schedules a full garbage collection, which machine_tidy then does in steps.
cdef void machine_note_garbage(Machine *machine) noexcept
# Returns whether there is so much garbage that it must be collected before a script runs on.
cdef bint machine_must_tidy(const Machine *machine) noexcept
# Does a few steps of the scheduled garbage collection. True: more may remain.
cdef bint machine_tidy(Machine *machine) noexcept

# Makes the interpreter. `natives` is called as a C function in it, under a pcall, and returns the table `redis`.
cdef int machine_open(Machine *machine, lua_CFunction natives) except -1
cdef int machine_seed(Machine *machine, unsigned int seed) noexcept  # seeds math.random
cdef void machine_release_text(Machine *machine) noexcept  # frees `text` if it has grown large
cdef int machine_close(Machine *machine) noexcept


# A library function must call this in every loop whose length the script controls.
cdef inline void machine_poll(Machine *machine, lua_State *L) noexcept:
    if machine.due:
        machine_checkpoint(machine, L)
