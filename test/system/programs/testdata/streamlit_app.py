import os

import streamlit as st

name: str = st.text_input("Name")
st.write(f"Hello, {name}")
if upload := st.file_uploader("File"):
    st.write(f"Received {upload.size} bytes in process {os.getpid()}")
