"""The BF commands, with the replies and error texts of valkey-bloom.

A command that creates a filter is replicated as BF.INSERT with all settings and the seed, so a replica sets the same bits
whatever its own parameters are. Items that were refused are not replicated, and a replica applies no size limit.
"""

from libc.stdint cimport INT64_MAX, UINT32_MAX, int64_t, uint8_t, uint32_t
from libc.string cimport memcpy

from node.engine.bloom.value_type cimport (
    BLOOM_BYTES_MAX,
    GROWS,
    NOT_SCALING,
    RATE_UNDERFLOW,
    SEED_BYTES,
    TOO_LARGE,
    Bloom,
    BloomSettings,
    Extent,
    Growth,
    ItemHash,
    bloom_add,
    bloom_bits_at,
    bloom_contains,
    bloom_decode,
    bloom_grow,
    bloom_hash,
    bloom_new,
    empty_extent,
    extend,
    fixed_seed,
)
from node.engine.commands.stream_ids cimport close_array
from node.engine.data.keyspace cimport EXPIRY_NONE, Edit, Key
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.entry cimport TYPE_BLOOM, Entry, entry_object, entry_type
from node.engine.memory.scores cimport DOUBLE_TEXT_BYTES, double_to_bytes, span_to_double
from node.engine.memory.span cimport Span, span_is, span_of, span_to_int64
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.structures.module_type cimport finish_savers

from os import urandom

# How a missing filter is created.
cdef struct Creation:
    BloomSettings settings
    int64_t capacity
    bint has_seed
    bint forbidden  # NOCREATE


cdef Creation _defaults(Session s) noexcept:
    cdef Creation creation
    creation.settings.error_rate = s.keyspace.limits.bloom_error_rate
    creation.settings.tightening = s.keyspace.limits.bloom_tightening
    creation.settings.expansion = s.keyspace.limits.bloom_expansion
    memcpy(creation.settings.seed, fixed_seed(), SEED_BYTES)
    creation.capacity = s.keyspace.limits.bloom_capacity
    # Replicated commands use the fixed seed: a Redis primary sends none, and this node's replicas receive the same commands.
    creation.has_seed = s.apply_stream or not s.keyspace.limits.bloom_random_seed
    creation.forbidden = False
    return creation


cdef int64_t _limit_bytes(Session s) noexcept:
    return <int64_t> BLOOM_BYTES_MAX if s.apply_stream else s.keyspace.limits.bloom_bytes_max


# An item is hashed twice, and looked up in every sub-filter.
cdef inline int _count_work(const Bloom *bloom, Span item) except -1:
    return checkpoint(2 * item.len_bytes + LOOKUP_WORK * bloom.extent.filter_count) if bloom != NULL else 0


cdef bint _refuse(Session s, const char *text) except -1:
    s.reply_error(text)
    return False


cdef bint _refuse_arity(Session s) except -1:
    s.reply_error_bytes(b"ERR wrong number of arguments for '%b' command" % s.command.word)
    return False


cdef bint _refuse_growth(Session s, Growth reason) except -1:
    if reason == NOT_SCALING:
        return _refuse(s, "ERR non scaling filter is full")
    if reason == RATE_UNDERFLOW:
        return _refuse(s, "ERR false positive degrades to 0 on scale out")
    if reason == TOO_LARGE:
        return _refuse(s, "ERR operation exceeds bloom object memory limit")
    return _refuse(s, "ERR bloom object reached max number of filters")


# --- arguments. Each function returns False after it has replied with an error. --------------------------------

cdef bint _parse_ratio(Session s, Span text, bytes name, double *ratio) except -1:
    if not span_to_double(text, ratio):
        s.reply_error_bytes(b"ERR bad " + name)
    elif not 0 < ratio[0] < 1:
        s.reply_error_bytes(b"ERR (0 < %b range < 1)" % name)
    else:
        return True
    return False


cdef bint _parse_capacity(Session s, Span text, int64_t *capacity) except -1:
    if not span_to_int64(text, capacity) or capacity[0] < 0:
        return _refuse(s, "ERR bad capacity")
    return capacity[0] > 0 or _refuse(s, "ERR (capacity should be larger than 0)")


cdef bint _parse_expansion(Session s, Span text, uint32_t *expansion) except -1:
    cdef int64_t number
    if not span_to_int64(text, &number) or not 0 < number <= <int64_t> UINT32_MAX:
        return _refuse(s, "ERR bad expansion")
    expansion[0] = <uint32_t> number
    return True


cdef bint _parse_seed(Session s, Span text, Creation *creation) except -1:
    if text.len_bytes != SEED_BYTES:
        return _refuse(s, "ERR invalid seed")
    memcpy(creation.settings.seed, text.at, SEED_BYTES)
    creation.has_seed = True
    return True


cdef bint _has_value(Session s, int index) except -1:
    return index + 1 < s.argc or _refuse_arity(s)


# Parses an option of BF.INSERT that has a value.
cdef bint _parse_option(Session s, int index, Creation *creation, int64_t *scale_to) except -1:
    cdef Span name = s.argv[index]
    if span_is(name, "ERROR"):
        return _has_value(s, index) and _parse_ratio(s, s.argv[index + 1], b"error rate", &creation.settings.error_rate)
    if span_is(name, "TIGHTENING"):
        return _has_value(s, index) and _parse_ratio(s, s.argv[index + 1], b"tightening ratio", &creation.settings.tightening)
    if span_is(name, "CAPACITY"):
        return _has_value(s, index) and _parse_capacity(s, s.argv[index + 1], &creation.capacity)
    if span_is(name, "VALIDATESCALETO"):
        return _has_value(s, index) and _parse_capacity(s, s.argv[index + 1], scale_to)
    if span_is(name, "EXPANSION"):
        return _has_value(s, index) and _parse_expansion(s, s.argv[index + 1], &creation.settings.expansion)
    if span_is(name, "SEED"):
        return _has_value(s, index) and _parse_seed(s, s.argv[index + 1], creation)
    return _refuse(s, "ERR unknown argument received")


cdef Growth _extend_to(Session s, const BloomSettings *settings, Extent *extent, int64_t capacity) noexcept:
    cdef Growth growth = GROWS
    while growth == GROWS and extent.capacity < capacity:
        growth = extend(settings, extent, _limit_bytes(s))
    return growth


cdef bint _validate_scale(Session s, const Creation *creation, int64_t capacity) except -1:
    cdef Extent extent = empty_extent(creation.capacity)
    cdef Growth growth = _extend_to(s, &creation.settings, &extent, capacity)
    if creation.settings.expansion == 0:
        return _refuse(s, "ERR cannot use NONSCALING and VALIDATESCALETO options together")
    if growth == RATE_UNDERFLOW:
        return _refuse(s, "ERR provided VALIDATESCALETO causes false positive to degrade to 0")
    if growth == TOO_LARGE:
        return _refuse(s, "ERR provided VALIDATESCALETO causes bloom object to exceed memory limit")
    return growth == GROWS or _refuse_growth(s, growth)


# --- writing -------------------------------------------------------------------------------------------------

# Creates the filter. NULL: the error is written.
cdef Entry *_create(Session s, Key *key, Creation *creation) except? NULL:
    cdef Extent extent = empty_extent(creation.capacity)
    cdef Growth growth = extend(&creation.settings, &extent, _limit_bytes(s))
    cdef Bloom *bloom
    cdef bytes seed
    if growth != GROWS:
        _refuse_growth(s, growth)
        return NULL
    if not creation.has_seed:
        seed = urandom(SEED_BYTES)
        memcpy(creation.settings.seed, <const char *> seed, SEED_BYTES)
    bloom = bloom_new(&s.keyspace.store, &creation.settings, &extent)
    return s.keyspace.put_object(s.database, key, &bloom.head, EXPIRY_NONE)


# Writes the event and the effect for a new filter. The caller then adds `item_count` items to the effect.
cdef int _created(Session s, const Creation *creation, int item_count) except -1:
    cdef uint8_t text[DOUBLE_TEXT_BYTES]
    s.changed(1)
    s.did_besides("bloom.reserve", s.argv[1])
    s.effect(11 + (creation.settings.expansion > 0) + (item_count > 0) + item_count)
    s.effect_arg_word("BF.INSERT")
    s.effect_arg(s.argv[1])
    s.effect_arg_word("CAPACITY")
    s.effect_arg_int64(creation.capacity)
    s.effect_arg_word("ERROR")
    s.effect_arg(span_of(text, double_to_bytes(creation.settings.error_rate, text)))
    s.effect_arg_word("TIGHTENING")
    s.effect_arg(span_of(text, double_to_bytes(creation.settings.tightening, text)))
    s.effect_arg_word("SEED")
    s.effect_arg(span_of(creation.settings.seed, SEED_BYTES))
    if creation.settings.expansion > 0:
        s.effect_arg_word("EXPANSION")
        s.effect_arg_int64(creation.settings.expansion)
    else:
        s.effect_arg_word("NONSCALING")
    return s.effect_arg_word("ITEMS") if item_count > 0 else 0


# Each item has a reply of its own, so each growth is judged as a first change is.
cdef bytes _growth_refusal(Session s, Key *key, int64_t size_bytes, int64_t old_bytes):
    if s.apply_stream or not s.engine.evictor.guards:
        return None
    return s.engine.evictor.value_refusal(s.database, key, size_bytes, 0) or s.engine.evictor.room_refusal(size_bytes - old_bytes)


# Adds one item and writes its reply. False: the reply is an error.
cdef bint _add_item(Session s, Key *key, Entry *entry, Span item) except -1:
    cdef Bloom *bloom = <Bloom *> entry_object(entry)
    cdef ItemHash hash = bloom_hash(bloom, item)
    cdef Extent extent = bloom.extent
    cdef bint full = bloom.item_count == extent.capacity
    cdef Growth growth
    cdef Edit edit
    if bloom_contains(bloom, hash):
        s.reply_int64(0)
        return True
    if full:
        growth = extend(&bloom.settings, &extent, _limit_bytes(s))
        if growth != GROWS:
            return _refuse_growth(s, growth)
        refusal = _growth_refusal(s, key, extent.size_bytes, bloom.extent.size_bytes)
        if refusal is not None:
            s.reply_error_bytes(refusal)
            return False
    if full or s.dirty == 0:  # one edit covers all further items that do not grow the filter
        s.keyspace.begin_edit(s.database, key, entry, &edit)
        if full:
            bloom_grow(&s.keyspace.store, bloom, &extent)
        s.keyspace.end_edit(&edit)
    bloom_add(bloom, hash)
    s.changed(1)
    s.reply_int64(1)
    return True


# Adds the arguments from `first` on. An array of replies ends with the first error.
cdef int _add_items(Session s, Creation creation, int first, bint as_array) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef bint creates = entry == NULL
    cdef Py_ssize_t mark = s.out.used_bytes
    cdef int index, end = first
    if creates:
        if creation.forbidden:
            return s.reply_error("ERR not found")
        entry = _create(s, &key, &creation)
        if entry == NULL:
            return 0
    elif entry_type(entry) != TYPE_BLOOM:
        return s.reply_wrong_type()
    while end < s.argc and _add_item(s, &key, entry, s.argv[end]):
        _count_work(<Bloom *> entry_object(entry), s.argv[end])
        end += 1
    if as_array:
        close_array(s, mark, end - first + (end < s.argc), c'*')
    if s.dirty:
        s.did_besides("bloom.add", key.name)
    if creates:
        _created(s, &creation, end - first)
    elif s.dirty and as_array:
        s.effect(2 + end - first)
        s.effect_arg_word("BF.MADD")
        s.effect_arg(key.name)
    else:
        return 0
    for index in range(first, end):
        s.effect_arg(s.argv[index])
    return 0


cdef int _add(Session s) except -1:
    return _add_items(s, _defaults(s), 2, False)


cdef int _madd(Session s) except -1:
    return _add_items(s, _defaults(s), 2, True)


cdef int _insert(Session s) except -1:
    cdef Creation creation = _defaults(s)
    cdef int64_t scale_to = 0
    cdef int index = 2
    cdef bint fixed = False, scaling = False
    while index < s.argc and not span_is(s.argv[index], "ITEMS"):
        if span_is(s.argv[index], "NOCREATE"):
            creation.forbidden = True
        elif span_is(s.argv[index], "NONSCALING"):
            creation.settings.expansion = 0
            fixed = True
        elif _parse_option(s, index, &creation, &scale_to):
            scaling |= span_is(s.argv[index], "EXPANSION")
            index += 1
        else:
            return 0
        index += 1
    if index + 1 == s.argc:
        return _refuse_arity(s)
    if fixed and scaling and not s.apply_stream:
        return _refuse(s, "ERR cannot use NONSCALING and EXPANSION options together")
    if scale_to > 0 and not s.apply_stream and not _validate_scale(s, &creation, scale_to):
        return 0
    return _add_items(s, creation, index + 1, True)


cdef bint _is_free(Session s, Key *key, const char *if_filter) except -1:
    cdef Entry *entry = s.keyspace.find(s.database, key)
    if entry != NULL and entry_type(entry) != TYPE_BLOOM:
        s.reply_wrong_type()
        return False
    return entry == NULL or _refuse(s, if_filter)


cdef int _reserve(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Creation creation = _defaults(s)
    if s.argc > 6:
        return _refuse_arity(s)
    if not _parse_ratio(s, s.argv[2], b"error rate", &creation.settings.error_rate):
        return 0
    if not _parse_capacity(s, s.argv[3], &creation.capacity):
        return 0
    if s.argc == 5 and span_is(s.argv[4], "NONSCALING"):
        creation.settings.expansion = 0
    elif s.argc == 6 and span_is(s.argv[4], "EXPANSION"):
        if not _parse_expansion(s, s.argv[5], &creation.settings.expansion):
            return 0
    elif s.argc > 4:
        return s.reply_syntax_error()
    if not _is_free(s, &key, "ERR item exists") or _create(s, &key, &creation) == NULL:
        return 0
    _created(s, &creation, 0)
    return s.reply_ok()


cdef int _load_dump(Session s, Span dump, bint has_bits) except -1:
    cdef Key key = s.key_at(1)
    cdef Bloom *bloom
    if not _is_free(s, &key, "BUSYKEY Target key name already exists."):
        return 0
    try:
        bloom = bloom_decode(&s.keyspace.store, dump, has_bits)
    except ValueError as reason:
        return s.reply_error_bytes(f"ERR bloom object decoding failed. {reason}".encode())
    if bloom.extent.size_bytes > _limit_bytes(s):
        s.keyspace.release_value(&bloom.head)
        return _refuse_growth(s, TOO_LARGE)
    s.keyspace.put_object(s.database, &key, &bloom.head, EXPIRY_NONE)
    s.changed(1)
    return s.reply_ok()


cdef int _load(Session s) except -1:
    return _load_dump(s, s.argv[2], True)


cdef int _load_part(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Span part = s.argv[3]
    cdef Entry *entry
    cdef int64_t offset
    cdef uint8_t *bits
    cdef Edit edit
    if span_is(s.argv[2], "EMPTY"):
        return _load_dump(s, part, False)
    if not s.int64_at(2, &offset):
        return 0
    entry = s.keyspace.find(s.database, &key)
    if entry == NULL:
        return s.reply_error("ERR not found")
    if entry_type(entry) != TYPE_BLOOM:
        return s.reply_wrong_type()
    bits = bloom_bits_at(<Bloom *> entry_object(entry), offset, part.len_bytes)
    if bits == NULL or part.len_bytes == 0:
        return s.reply_error("ERR the bits do not lie within one sub-filter")
    s.keyspace.begin_edit(s.database, &key, entry, &edit)
    finish_savers(edit.object)
    memcpy(bits, part.at, <size_t> part.len_bytes)
    s.keyspace.end_edit(&edit)
    s.changed(1)
    return s.reply_ok()


# --- reading -------------------------------------------------------------------------------------------------

# Looks up the filter; bloom[0] is NULL for a missing key. False: WRONGTYPE is written.
cdef bint _read(Session s, Bloom **bloom) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.peek(s.database, &key) if s.no_touch else s.keyspace.read(s.database, &key)
    if entry != NULL and entry_type(entry) != TYPE_BLOOM:
        s.reply_wrong_type()
        return False
    bloom[0] = NULL if entry == NULL else <Bloom *> entry_object(entry)
    return True


cdef int _check_items(Session s, bint as_array) except -1:
    cdef Bloom *bloom
    cdef int index
    if not _read(s, &bloom):
        return 0
    if as_array:
        s.reply_array(s.argc - 2)
    for index in range(2, s.argc):
        _count_work(bloom, s.argv[index])
        s.reply_int64(bloom != NULL and bloom_contains(bloom, bloom_hash(bloom, s.argv[index])))
    return 0


cdef int _exists(Session s) except -1:
    return _check_items(s, False)


cdef int _mexists(Session s) except -1:
    return _check_items(s, True)


cdef int _card(Session s) except -1:
    cdef Bloom *bloom
    if not _read(s, &bloom):
        return 0
    return s.reply_int64(0 if bloom == NULL else bloom.item_count)


# Whether BF.INFO shows this field. Writes its label if all fields are shown.
cdef bint _shows(Session s, const char *option, const char *label) except -1:
    if s.argc == 3:
        return span_is(s.argv[2], option)
    s.reply_simple(label)
    return True


cdef int _info(Session s) except -1:
    cdef Bloom *bloom
    cdef Extent extent
    cdef Py_ssize_t mark = s.out.used_bytes
    cdef bint scales
    if s.argc > 3:
        return _refuse_arity(s)
    if not _read(s, &bloom):
        return 0
    if bloom == NULL:
        return s.reply_error("ERR not found")
    extent = bloom.extent
    scales = bloom.settings.expansion > 0
    if s.argc == 2:
        s.reply_map(8 if scales else 6)
    if _shows(s, "CAPACITY", "Capacity"):
        s.reply_int64(extent.capacity)
    if _shows(s, "SIZE", "Size"):
        s.reply_int64(extent.size_bytes)
    if _shows(s, "FILTERS", "Number of filters"):
        s.reply_int64(extent.filter_count)
    if _shows(s, "ITEMS", "Number of items inserted"):
        s.reply_int64(bloom.item_count)
    if _shows(s, "ERROR", "Error rate"):
        s.reply_double(bloom.settings.error_rate)
    if _shows(s, "EXPANSION", "Expansion rate"):
        if scales:
            s.reply_int64(bloom.settings.expansion)
        else:
            s.reply_null()
    if scales and _shows(s, "TIGHTENING", "Tightening ratio"):
        s.reply_double(bloom.settings.tightening)
    if scales and _shows(s, "MAXSCALEDCAPACITY", "Max scaled capacity"):
        _extend_to(s, &bloom.settings, &extent, INT64_MAX)
        s.reply_int64(extent.capacity)
    return s.reply_error("ERR invalid information value") if s.out.used_bytes == mark else 0


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"bf.add", <void *> _add)
    registry.add_compiled(b"bf.madd", <void *> _madd)
    registry.add_compiled(b"bf.insert", <void *> _insert)
    registry.add_compiled(b"bf.reserve", <void *> _reserve)
    registry.add_compiled(b"bf.load", <void *> _load)
    registry.add_compiled(b"bf.loadpart", <void *> _load_part)
    registry.add_compiled(b"bf.exists", <void *> _exists)
    registry.add_compiled(b"bf.mexists", <void *> _mexists)
    registry.add_compiled(b"bf.card", <void *> _card)
    registry.add_compiled(b"bf.info", <void *> _info)
