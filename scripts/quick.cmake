# LevelDB in the quick build. Compiled as one file, it parses the C++ headers once instead of forty times.
set(CMAKE_UNITY_BUILD ON)
set(CMAKE_UNITY_BUILD_BATCH_SIZE 0)
