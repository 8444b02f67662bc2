core_sources += files(
    'page.c',
    'tree.c',
)
