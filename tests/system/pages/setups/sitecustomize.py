"""Give the machine and the user the names that the manual shows. Their length affects how output wraps."""

import platform
import pwd

_getpwuid = pwd.getpwuid
pwd.getpwuid = lambda uid: pwd.struct_passwd(("you", *_getpwuid(uid)[1:]))
platform.node = lambda: "laptop"
