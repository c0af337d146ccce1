"""Name patterns of the files that the Debian packages and the images' /opt/gossip leave out."""

UNUSED = (
    *("__pycache__", "bin", "site-packages", "test", "tests", "_tests", "config-*", "*.a", "*.pyi"),
    *("distutils", "ensurepip", "idlelib", "lib2to3", "pydoc_data", "sqlite3", "tkinter", "turtle*", "venv"),
    *("__phello__", "cgi.py", "macholib"),
    *("*test*.so", "_crypt.*", "_curses*.so", "_sqlite3.*", "_tkinter.*", "nis.*", "readline.*", "xx*"),
)
"""Parts of the interpreter and the libraries that neither program uses."""

ACME_LIBRARIES = (
    *("acme*", "certifi*", "charset_normalizer*", "josepy*", "OpenSSL", "pyopenssl*", "pyrfc3339*"),
    *("requests*", "typing_extensions*", "urllib3*"),
)
"""The top-level entries of the ACME client's libraries. Only gossip-lb's package and image have them."""

UNUSED_IN_CONTAINERS = (
    *("cffi", "pycparser*", "*.pyx", "*.h", "sitecustomize.py"),
    *("curses", "dbm", "multiprocessing", "unittest", "wsgiref", "xml", "xmlrpc", "zoneinfo"),
    *("_pydecimal.py", "_pyio.py", "doctest.py", "mailbox.py", "pdb.py", "pickletools.py", "pydoc.py"),
    *("aifc.py", "argparse.py", "configparser.py", "ftplib.py", "imaplib.py", "nntplib.py", "optparse.py"),
    *("plistlib.py", "smtp*.py", "tarfile.py", "telnetlib.py", "cookiejar.py", "asyncore.py", "pstats.py"),
    *("bdb.py", "cProfile.py", "cgitb.py", "cmd.py", "compileall.py", "modulefinder.py", "profile.py"),
    *("pyclbr.py", "symtable.py", "tabnanny.py", "timeit.py", "trace.py", "zipapp.py", "_osx_support.py"),
    *("asynchat.py", "fileinput.py", "imghdr.py", "mailcap.py", "pipes.py", "poplib.py", "shelve.py"),
    *("sndhdr.py", "sunau.py", "wave.py", "xdrlib.py", "mime", "chunk.py", "colorsys.py", "crypt.py"),
    *("filecmp.py", "graphlib.py", "netrc.py", "pty.py", "py_compile.py", "rlcompleter.py", "robotparser.py"),
    *("sched.py", "uu.py", "webbrowser.py"),
    "_sysconfigdata__linux_*",  # a link to the module that Debian's Python loads
    "RECORD",  # lists the sources, which bytecode has replaced
    # The interpreter has these modules built in.
    *(
        "_bootstrap*.py",
        "_collections_abc.py",
        "codecs.py",
        "ntpath.py",
        "posixpath.py",
        "site.py",
        "zipimport.py",
    ),
    *("asyncio", "_asyncio.*", "_lsprof.*", "mmap.*", "_posixshmem.*"),
    *(
        "_codecs_*",
        "_multibytecodec.*",
        "cp[0-35-9]*.py",
        "euc_*",
        "iso2022_*",
        "iso8859_*",
        "mac_*",
    ),  # UTF-8 mode
    *("_dbm.*", "_multiprocessing.*", "_xx*", "_zoneinfo.*", "audioop.*", "ossaudiodev.*"),
    *("_bz2.*", "_lzma.*", "_uuid.*"),  # optional for their modules, and each needs another shared library
)
"""Further unused parts. Every application image contains /opt/gossip, so its size matters more."""
