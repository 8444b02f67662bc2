core_sources += files(
    'cell.c', 'counter.c', 'expiry_set.c', 'dot.c', 'edits.c', 'bulk_write.c', 'reg.c',
    'creations.c',
    'lifetime.c',
    'renewal.c',
)
