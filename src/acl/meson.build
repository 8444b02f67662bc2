core_sources += files(
    'check.c',
    'describe.c',
    'encode.c',
    'patterns.c',
    'selector.c',
    'user.c',
    'viewer.c',
)
