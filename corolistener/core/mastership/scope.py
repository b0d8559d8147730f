"""The data that the package `mastership` owns, and the data that it may read."""

from dataclasses import dataclass, field

from corolistener.core.mastership.database_state import Databases
from corolistener.core.mastership.duties import Duties
from corolistener.core.mastership.role import Ability, Delegation, Elected, Holders, Keeper, Role, Standby
from corolistener.core.vms.scope import VmsScope


@dataclass(slots=True, kw_only=True)
class MastershipScope(VmsScope):
    """The data that `mastership` can access: `VmsScope`, plus the election and the duties of a master."""

    elected: Elected
    holders: Holders = field(default_factory=Holders)
    keeper: Keeper = field(default_factory=Keeper)
    role: Role
    duties: Duties = field(default_factory=Duties)
    standby: Standby = field(default_factory=Standby)
    databases: Databases = field(default_factory=Databases)
    delegation: Delegation = field(default_factory=Delegation)
    ability: Ability = field(default_factory=Ability)
