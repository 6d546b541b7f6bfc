// The command lines of curvefs-mds and curvefs-metaserver. They are declared here so that `curvefs help` can
// show them too.
#pragma once

#include <string>
#include <vector>

#include "common/config/command.h"
#include "common/config/config.h"

namespace curvefs::config {

inline constexpr char kMdsSummary[] = "Run an MDS, which manages file systems and replica placement";
inline constexpr char kMetaserverSummary[] = "Run a metaserver, which stores replicas of the metadata";

struct MetaserverArguments {
  OptionValues flags;  // For MakeMetaserverConfig.
  // The operands of the offline operations. If one of these is not empty, the program does not serve.
  std::vector<std::string> dump;     // DIR COPYSET
  std::vector<std::string> recover;  // DIR COPYSET REPLICA
  std::vector<std::string> restore;  // DIR COPYSET [UUID]
  bool accept_data_loss = false, json = false;
};

// These add the options and the help text, but no action. The second argument must outlive parsing.
void DeclareMdsCommand(Command& command, OptionValues* flags);
void DeclareMetaserverCommand(Command& command, MetaserverArguments* arguments);

}  // namespace curvefs::config
