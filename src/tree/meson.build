core_sources += files(
    'page.c',
    'page_edit.c',
    'tree.c',
)
